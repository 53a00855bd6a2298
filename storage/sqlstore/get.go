package sqlstore

import (
	"context"
	"fmt"
	"slices"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/codec"
	"github.com/warifu/warifu/storage/storetime"
)

const (
	// bodyBytesMax bounds the body bytes that one statement reads. The largest body always fits.
	bodyBytesMax = 4 << 20
	// callBytesMax bounds the body bytes that one call returns. Further records are returned
	// without their bodies. Responses to clients have a separate, smaller limit.
	callBytesMax = 16 << 20
	// rereadsMax bounds the rereads of a key that changed or vanished between two statements.
	rereadsMax = 3
)

// batchResults collects the results of one call, by item.
type batchResults struct {
	items     []storage.Found
	outOfLine []int64 // sizes of the out-of-line bodies that have not been read yet
}

// set replaces an item's result and cancels the pending read of its body.
func (f *batchResults) set(i int, with storage.Found) { f.items[i], f.outOfLine[i] = with, 0 }

func newBatchResults(n int) *batchResults {
	return &batchResults{items: make([]storage.Found, n), outOfLine: make([]int64, n)}
}

// getQuery reads the current records of k into f. Most claim transactions end with it.
func (s *Store) getQuery(k *keyArrays, b storetime.Bounds, f *batchResults) query {
	read := s.newRecordReader(k, b, f)
	return query{sql: sqlGet, args: k.args(), row: read.row}
}

// recordReader decodes the rows of one statement into batchResults.
type recordReader struct {
	s      *Store
	k      *keyArrays
	f      *batchResults
	bounds storetime.Bounds  // the statement's clock bounds
	sentAt claim.Time        // store time when the statement was sent
	clock  claim.Time        // the latest database clock reading in a row
	now    claim.Time        // clock, converted to store time
	at     storetime.Reading // the times that the statement computed from clock
}

func (s *Store) newRecordReader(k *keyArrays, b storetime.Bounds, f *batchResults) *recordReader {
	return &recordReader{s: s, k: k, f: f, bounds: b, sentAt: s.time.Bounds().Low}
}

// row decodes the key's position, the database's time and the record.
func (rd *recordReader) row(r row) error {
	i, err := rd.k.item(r.int2())
	if err != nil {
		return err
	}
	it := &rd.f.items[i]
	*it = storage.Found{Now: rd.asOf(r.time()), Applied: it.Applied}
	rd.f.outOfLine[i] = 0
	if r.values[r.next] == nil {
		return nil // nothing is stored
	}
	rd.f.outOfLine[i] = r.record(&it.Record, true)
	it.Now = rd.timeOf(&it.Record)
	return r.end()
}

// timeOf returns the time at which to evaluate a record. Call asOf first. The transaction may have
// waited and then read a later write, so the result is raised to that write's time. A much later
// write came from a clock that was ahead, and is ignored.
func (rd *recordReader) timeOf(rec *claim.Record) claim.Time {
	now := max(rd.now, rd.at.For(rec))
	if written := max(rec.GrantedAt, rec.EndedAt); written <= now.Add(claim.SkewMax) {
		return max(now, written)
	}
	return now
}

// asOf converts a row's clock reading to store time. The reading is the transaction's start time,
// and the transaction may have waited since. The result is therefore raised to the latest time that
// other calls have observed, unless the clock has stepped back or is suspect.
func (rd *recordReader) asOf(clock claim.Time) claim.Time {
	if clock == rd.clock && clock != 0 {
		return rd.now
	}
	rd.s.observeClock(clock)
	rd.clock, rd.now = clock, rd.bounds.Hold(clock)
	if rd.at = (storetime.Reading{Now: rd.now}); rd.s.cfg.Clock == nil {
		rd.at.Offset = clock.Sub(rd.now)
	}
	if rd.s.cfg.Clock == nil && clock >= rd.sentAt && !rd.at.Suspect() {
		rd.now = max(rd.now, rd.s.time.Bounds().Low)
	}
	return rd.now
}

// Get implements storage.Store.
func (s *Store) Get(ctx context.Context, ids []claim.Key) ([]storage.Found, error) {
	return runBatch(ctx, s, ids, func(k *claim.Key) *claim.Key { return k }, s.get)
}

func (s *Store) get(ctx context.Context, ids []claim.Key) ([]storage.Found, error) {
	if err := s.checkNotBehind(ctx); err != nil {
		return nil, err
	}
	key := func(i int) *claim.Key { return &ids[i] }
	k, f := sortKeys(len(ids), key), newBatchResults(len(ids))
	err := s.exec(ctx, s.traffic, readsClaimBatch, func(t *txn) []query { return []query{s.getQuery(k, t.bounds, f)} })
	if err != nil {
		return nil, err
	}
	s.failIfBehind(f, func(int) bool { return false })
	s.fillRecords(ctx, k, f, key, func(int) *claim.Completion { return nil }, storage.ErrUnavailable)
	return f.items, nil
}

// fillRecords sets each record's key and loads its out-of-line body. It skips the read if the
// request supplied the same body. If a read fails, only the affected items fail, with sentinel.
// After a committed write, sentinel must not imply that nothing was applied.
func (s *Store) fillRecords(ctx context.Context, k *keyArrays, f *batchResults, key func(int) *claim.Key, supplied func(int) *claim.Completion, sentinel error) {
	for i := range f.items {
		rec := &f.items[i].Record
		if rec.State != claim.Absent {
			rec.Key = *key(i)
		}
		if c := supplied(i); c != nil && f.outOfLine[i] > 0 && f.outOfLine[i] == int64(len(c.Body)) && c.Sum == rec.Completion.Sum {
			rec.Completion.Body, f.outOfLine[i] = c.Body, 0
		}
	}
	if err := s.fillBodies(ctx, k, f, key); err != nil {
		sentinel = fmt.Errorf("%w: read a result: %v", sentinel, err) //nolint:errorlint // the cause's sentinel could contradict the item's
	}
	for i, size := range f.outOfLine {
		if size > 0 {
			f.items[i] = storage.Found{Err: storage.KeySeen(sentinel)}
		}
	}
}

// fillBodies reads the pending bodies. A missing body normally means that its record was just
// forgotten, replaced or swept, so the record is read again.
func (s *Store) fillBodies(ctx context.Context, k *keyArrays, f *batchResults, key func(int) *claim.Key) error {
	s.omitExcessBodies(k, f)
	for range rereadsMax {
		lost, err := s.readBodies(ctx, k, f)
		if err != nil || len(lost) == 0 {
			return err
		}
		again, before := k.subset(lost), slices.Clone(f.items)
		err = s.exec(ctx, s.traffic, readsClaimBatch, func(t *txn) []query { return []query{s.getQuery(again, t.bounds, f)} })
		if err != nil {
			return err
		}
		for _, p := range lost {
			i := k.order[p]
			rec := &f.items[i].Record
			if rec.State != claim.Absent {
				rec.Key = *key(i)
			}
			if f.outOfLine[i] > 0 && rec.Version == before[i].Record.Version {
				f.set(i, storage.Found{Err: storage.KeySeen(fmt.Errorf("%w: the result of a completed record is missing", storage.ErrDamaged))})
			}
		}
	}
	return nil
}

// omitExcessBodies omits the bodies beyond callBytesMax.
func (s *Store) omitExcessBodies(k *keyArrays, f *batchResults) {
	total := int64(0)
	for _, i := range k.order {
		if total += f.outOfLine[i]; f.outOfLine[i] > 0 && total > callBytesMax {
			f.items[i].Record.Completion = f.items[i].Record.Completion.Without(claim.BatchBudget)
			f.outOfLine[i] = 0
		}
	}
}

// readBodies reads the pending bodies in chunks, and returns the positions of missing ones.
func (s *Store) readBodies(ctx context.Context, k *keyArrays, f *batchResults) (lost []int, err error) {
	var positions []int
	bytes := int64(0)
	flush := func() error {
		if len(positions) == 0 {
			return nil
		}
		missing, err := s.readBodyChunk(ctx, k, f, positions)
		lost, positions, bytes = append(lost, missing...), nil, 0
		return err
	}
	for p, i := range k.order {
		if f.outOfLine[i] == 0 {
			continue
		}
		if bytes+f.outOfLine[i] > bodyBytesMax {
			if err := flush(); err != nil {
				return nil, err
			}
		}
		positions, bytes = append(positions, p), bytes+f.outOfLine[i]
	}
	return lost, flush()
}

func (s *Store) readBodyChunk(ctx context.Context, k *keyArrays, f *batchResults, positions []int) (lost []int, err error) {
	some := k.subset(positions)
	fences := make([]int64, len(positions))
	for j, p := range positions {
		fences[j] = int64(f.items[k.order[p]].Record.Fence)
	}
	bodies := map[int][]byte{}
	err = s.exec(ctx, s.traffic, readsUnconfirmed, func(*txn) []query {
		clear(bodies)
		return []query{{sql: sqlBodies, args: append(some.args(), fences), row: func(r row) error {
			i, err := k.item(r.int2())
			if err != nil {
				return err
			}
			bodies[i] = codec.Clone(r.value())
			return r.end()
		}}}
	})
	if err != nil {
		return nil, err
	}
	for _, p := range positions {
		i := k.order[p]
		body, ok := bodies[i]
		if !ok || int64(len(body)) != f.outOfLine[i] {
			lost = append(lost, p)
			continue
		}
		f.items[i].Record.Completion.Body, f.outOfLine[i] = body, 0
	}
	return lost, nil
}
