package sqlstore

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/codec"
)

// isUniform reports whether the requests share a tenant, consumer, lease and policy, and none of
// them also stores a completion. Such a batch can be inserted with a cheaper statement.
func isUniform(reqs []claim.Request) bool {
	first := &reqs[0]
	for i := range reqs {
		r := &reqs[i]
		if r.Record != nil || r.Lease != first.Lease || r.Policy != first.Policy ||
			r.Key.Tenant != first.Key.Tenant || r.Key.Consumer != first.Key.Consumer {
			return false
		}
	}
	return true
}

// insertUniform inserts a uniform batch with one statement. It does not read inserted records back,
// but rebuilds them from the request and the time that the statement returns.
//
// The statement returns no row for a key that another transaction commits while it runs. That key's
// result stays empty, and the caller retries.
func (s *Store) insertUniform(ctx context.Context, k *keyArrays, results *batchResults, reqs []claim.Request) error {
	args := append(uniformArgs(k, reqs), k.position)
	return s.exec(ctx, s.traffic, writesClaimBatch, func(t *txn) []query {
		clear(results.items) // exec may retry, so discard the results of a failed try
		clear(results.outOfLine)
		rd := &uniformReader{recordReader: s.newRecordReader(k, t.bounds, results), reqs: reqs}
		return []query{{sql: sqlInsertAlike, args: clockArgs(t.bounds, args...), row: rd.row}}
	})
}

type uniformReader struct {
	*recordReader
	reqs []claim.Request
	next int // index in keys.event at which itemOf starts its search
}

// row reads one result row. Only the rows of inserted records start with an event ID.
func (rd *uniformReader) row(r row) error {
	event, fence := r.value(), r.int8()
	if event == nil {
		return rd.recordReader.row(r)
	}
	i, ok := rd.itemOf(event)
	if _, now := r.value(), r.time(); ok && !r.bad {
		rd.asOf(now)
		rd.results.set(i, rd.granted(&rd.reqs[i], claim.Fence(fence)))
		return nil
	}
	return errRow
}

// itemOf returns the index of the request with the given event ID. It must search, because SQL does
// not guarantee that rows arrive in the order sent, although they normally do.
func (rd *uniformReader) itemOf(event []byte) (item int, ok bool) {
	for range rd.keys.event {
		p := rd.next
		rd.next = (p + 1) % len(rd.keys.event)
		if rd.keys.event[p] == string(event) {
			return rd.keys.order[p], true
		}
	}
	return 0, false
}

// granted builds the result for an inserted request, exactly as reading it back would.
func (rd *recordReader) granted(r *claim.Request, fence claim.Fence) storage.Found {
	rec := claim.FreshDated(r, rd.statementTime.Now, rd.statementTime.Latest(), fence)
	if len(rec.Digests) == 0 {
		rec.Digests = nil
	}
	if rec.EventTime == claim.Never {
		rec.EventTime = 0
	}
	p := &rec.Policy
	for _, d := range []*time.Duration{&p.Window, &p.Retention, &p.HoldMax} {
		*d = d.Truncate(time.Microsecond)
	}
	return storage.Found{Record: rec, Now: rd.timeOf(&rec)}
}

func uniformArgs(k *keyArrays, reqs []claim.Request) []any {
	first := &reqs[0]
	attempts := make(uuids, len(reqs))
	events, before := timestamps{}, timestamps{} // left empty in the usual case that no event has a time
	for p, i := range k.order {
		r := &reqs[i]
		attempts[p] = r.Attempt
		if optionalTime(r.EventTime) != claim.Never || r.InsertBefore != claim.Never {
			if len(events) == 0 {
				events = slices.Repeat(timestamps{claim.Never}, len(reqs))
				before = slices.Clone(events)
			}
			events[p], before[p] = optionalTime(r.EventTime), r.InsertBefore
		}
	}
	hold := int16(0)
	if first.Policy.Hold {
		hold = 1
	}
	return []any{
		int64(first.Key.Tenant), first.Key.Consumer, interval(first.Lease),
		interval(first.Policy.Window), interval(first.Policy.Retention), interval(first.Policy.HoldMax),
		hold, int64(first.Policy.AttemptsMax), int64(first.Policy.ResultBytesMax),
		k.shard, k.event, attempts, digestsOf(k, reqs), events, before, historiesOf(k, reqs),
	}
}

// historiesOf encodes, for each request, the first entry of its record's attempt history. The
// entries share one buffer.
func historiesOf(k *keyArrays, reqs []claim.Request) byteas {
	const typicalBytes = 64
	out, buf := make(byteas, len(reqs)), make([]byte, 0, typicalBytes*len(reqs))
	for p, i := range k.order {
		start := len(buf)
		buf = reqs[i].AppendHistory(buf)
		out[p] = buf[start:len(buf):len(buf)]
	}
	return out
}

// digestsOf encodes each request's digests like digestBytes, in one shared buffer.
func digestsOf(k *keyArrays, reqs []claim.Request) byteas {
	const lengths = 3 * binary.MaxVarintLen16 // length prefixes of the set, the scheme and the value
	size := 0
	for i := range reqs {
		for _, d := range reqs[i].Digests {
			size += lengths + len(d.Scheme) + len(d.Value)
		}
	}
	out, buf := make(byteas, len(reqs)), make([]byte, 0, size)
	for p, i := range k.order {
		begin := len(buf)
		if ds := reqs[i].Digests; len(ds) > 0 {
			buf = codec.AppendDigests(buf, ds)
		}
		out[p] = buf[begin:len(buf):len(buf)]
	}
	return out
}

func interval(d time.Duration) pgtype.Interval {
	return pgtype.Interval{Microseconds: d.Microseconds(), Valid: true}
}
