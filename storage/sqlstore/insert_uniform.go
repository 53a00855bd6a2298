package sqlstore

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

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

// uniformArgs returns the parameters of an optimistic insert, which sends shared values once.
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
		nameLock(first.Key.Tenant, first.Key.Consumer),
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
