package sqlstore

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// A large result body is stored out of line: in a separate table from its record. So are large step results. This file loads
// such bodies after a batch's records have been read. batchResults.outOfLine holds the size of each
// body that is still pending.

const (
	// bodyBytesMax limits the total size of the result bodies that one statement reads. The largest
	// allowed body fits.
	bodyBytesMax = 4 << 20
	// callBytesMax bounds the body bytes that one call returns. Further records are returned
	// without their bodies. Responses to clients have a separate, smaller limit.
	callBytesMax = 16 << 20
)

// fillRecords sets each record's key and loads its out-of-line body, unless the request supplied
// the same body. A record whose body cannot be read is replaced by an error that wraps sentinel.
// After a committed write, the caller must not pass ErrUnavailable as sentinel, because that error
// promises that nothing was applied.
func (s *Store) fillRecords(ctx context.Context, k *keyArrays, results *batchResults, key func(int) *claim.Key, supplied func(int) *claim.Completion, sentinel error) {
	for i := range results.items {
		rec := &results.items[i].Record
		if rec.State != claim.Absent {
			rec.Key = *key(i)
		}
		if c := supplied(i); c != nil && rec.Completion != nil && results.outOfLine[i] > 0 && results.outOfLine[i] == int64(len(c.Body)) && c.Sum == rec.Completion.Sum {
			rec.Completion.Body, results.outOfLine[i] = c.Body, 0
		}
	}
	if err := s.fillBodies(ctx, k, results, key); err != nil {
		sentinel = fmt.Errorf("%w: read a result: %v", sentinel, err) //nolint:errorlint // err may wrap ErrUnavailable, which must not leak
	}
	for i, size := range results.outOfLine {
		if size > 0 {
			results.items[i] = storage.Found{Err: storage.KeySeen(sentinel)}
		}
	}
}

// fillBodies reads the pending bodies. A missing body normally means that its record was just
// forgotten, replaced or swept, so the record is read again.
func (s *Store) fillBodies(ctx context.Context, k *keyArrays, results *batchResults, key func(int) *claim.Key) error {
	s.omitExcessBodies(k, results)
	for range rereadsMax {
		lost, err := s.readBodies(ctx, k, results)
		if err != nil || len(lost) == 0 {
			return err
		}
		again, before := k.subset(lost), slices.Clone(results.items)
		err = s.exec(ctx, s.traffic, readsClaimBatch, func(t *txn) []query { return []query{s.getQuery(again, t.bounds, results)} })
		if err != nil {
			return err
		}
		for _, p := range lost {
			i := k.order[p]
			rec := &results.items[i].Record
			if rec.State != claim.Absent {
				rec.Key = *key(i)
			}
			if results.outOfLine[i] > 0 && rec.Version == before[i].Record.Version {
				results.set(i, storage.Found{Err: storage.KeySeen(fmt.Errorf("%w: the result of a record is missing", storage.ErrDamaged))})
			}
		}
	}
	return nil
}

// omitExcessBodies limits the bodies that one call reads to callBytesMax in total. The remaining
// records are returned without their bodies.
func (s *Store) omitExcessBodies(k *keyArrays, results *batchResults) {
	total := int64(0)
	for _, i := range k.order {
		if total += results.outOfLine[i]; results.outOfLine[i] > 0 && total > callBytesMax {
			omitBody(&results.items[i].Record)
			results.outOfLine[i] = 0
		}
	}
}

// readBodies reads the pending bodies in chunks, and returns the positions of missing ones.
func (s *Store) readBodies(ctx context.Context, k *keyArrays, results *batchResults) (lost []int, err error) {
	var positions []int
	bytes := int64(0)
	flush := func() error {
		if len(positions) == 0 {
			return nil
		}
		missing, err := s.readBodyChunk(ctx, k, results, positions)
		lost, positions, bytes = append(lost, missing...), nil, 0
		return err
	}
	for p, i := range k.order {
		if results.outOfLine[i] == 0 {
			continue
		}
		if bytes+results.outOfLine[i] > bodyBytesMax {
			if err := flush(); err != nil {
				return nil, err
			}
		}
		positions, bytes = append(positions, p), bytes+results.outOfLine[i]
	}
	err = flush()
	return lost, err
}

func (s *Store) readBodyChunk(ctx context.Context, k *keyArrays, results *batchResults, positions []int) (lost []int, err error) {
	bodies := newBodyReader(k, positions, func(i int) (*claim.Record, int64) { return &results.items[i].Record, results.outOfLine[i] })
	if err := s.exec(ctx, s.traffic, readsUnconfirmed, func(*txn) []query { return []query{bodies.query()} }); err != nil {
		return nil, err
	}
	for _, p := range positions {
		if i := k.order[p]; bodies.attach(i) {
			results.outOfLine[i] = 0
		} else {
			lost = append(lost, p)
		}
	}
	return lost, nil
}

func omitBody(rec *claim.Record) {
	if rec.Completion != nil {
		rec.Completion = rec.Completion.Without(claim.BatchBudget)
		return
	}
	rec.StepResults = nil
	for _, name := range rec.StepNames(claim.StepFinished) {
		rec.StepResults = claim.StepResult{Name: name, Omitted: claim.BatchBudget}.Append(rec.StepResults)
	}
}

// bodyReader reads what some records of a batch have out of line.
type bodyReader struct {
	keys      *keyArrays
	positions []int
	item      func(i int) (rec *claim.Record, size int64)
	parts     map[int]map[int64][]byte // by item and fence
}

func newBodyReader(k *keyArrays, positions []int, item func(int) (*claim.Record, int64)) *bodyReader {
	return &bodyReader{keys: k, positions: positions, item: item, parts: map[int]map[int64][]byte{}}
}

func (b *bodyReader) query() query {
	var low, high int8s
	for _, p := range b.positions {
		i := b.keys.order[p]
		b.parts[i] = map[int64][]byte{}
		if rec, size := b.item(i); rec.Completion != nil {
			low, high = append(low, int64(rec.Fence)), append(high, int64(rec.Fence))
		} else {
			low, high = append(low, -size), append(high, -1)
		}
	}
	return query{sql: sqlBodies, args: append(b.keys.subset(b.positions).args(), low, high), row: func(r row) error {
		i, err := b.keys.item(r.int2())
		if err != nil {
			return err
		}
		fence := r.int8()
		b.parts[i][fence] = r.bytes()
		return r.end()
	}}
}

// attach adds the parts to the item's record. It returns false, and changes nothing, if some are missing.
func (b *bodyReader) attach(i int) bool {
	rec, size := b.item(i)
	var body []byte
	for _, fence := range slices.Backward(slices.Sorted(maps.Keys(b.parts[i]))) {
		body = append(body, b.parts[i][fence]...)
	}
	switch {
	case int64(len(body)) != size:
		return false
	case rec.Completion != nil:
		rec.Completion.Body = body
	default:
		rec.StepResults = append(body, rec.StepResults...)
	}
	return true
}
