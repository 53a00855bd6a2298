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
	lookAgainMax = 3
)

// batchResults collects the results of one call, by item.
type found struct {
	items []storage.Found
	aside []int64 // sizes of the out-of-line bodies that have not been read yet
}

// set replaces an item's result and cancels the pending read of its body.
func (f *found) set(i int, with storage.Found) { f.items[i], f.aside[i] = with, 0 }

func newFound(n int) *found {
	return &found{items: make([]storage.Found, n), aside: make([]int64, n)}
}

// getQuery reads the current records of k into f. Most claim transactions end with it.
func (s *Store) readBack(k *keys, b storetime.Bounds, f *found) query {
	read := s.reading(k, b, f)
	return query{sql: sqlGet, args: k.args(), row: read.row}
}

// recordReader decodes the rows of one statement into batchResults.
type reading struct {
	s      *Store
	k      *keys
	f      *found
	bounds storetime.Bounds  // the statement's clock bounds
	known  claim.Time        // store time when the statement was sent
	clock  claim.Time        // the latest database clock reading in a row
	now    claim.Time        // clock, converted to store time
	at     storetime.Reading // the times that the statement computed from clock
}

func (s *Store) reading(k *keys, b storetime.Bounds, f *found) *reading {
	return &reading{s: s, k: k, f: f, bounds: b, known: s.time.Bounds().Low}
}

// row decodes the key's position, the database's time and the record.
func (g *reading) row(r row) error {
	i, err := g.k.item(r.int2())
	if err != nil {
		return err
	}
	it := &g.f.items[i]
	*it = storage.Found{Now: g.asOf(r.time()), Applied: it.Applied}
	g.f.aside[i] = 0
	if r.values[r.next] == nil {
		return nil // nothing is stored
	}
	g.f.aside[i] = r.record(&it.Record, true)
	it.Now = g.timeOf(&it.Record)
	return r.end()
}

// timeOf returns the time at which to evaluate a record. Call asOf first. The transaction may have
// waited and then read a later write, so the result is raised to that write's time. A much later
// write came from a clock that was ahead, and is ignored.
func (g *reading) timeOf(rec *claim.Record) claim.Time {
	now := max(g.now, g.at.For(rec))
	if written := max(rec.GrantedAt, rec.EndedAt); written <= now.Add(claim.SkewMax) {
		return max(now, written)
	}
	return now
}

// asOf converts a row's clock reading to store time. The reading is the transaction's start time,
// and the transaction may have waited since. The result is therefore raised to the latest time that
// other calls have observed, unless the clock has stepped back or is suspect.
func (g *reading) asOf(clock claim.Time) claim.Time {
	if clock == g.clock && clock != 0 {
		return g.now
	}
	g.s.saw(clock)
	g.clock, g.now = clock, g.bounds.Hold(clock)
	if g.at = (storetime.Reading{Now: g.now}); g.s.cfg.Clock == nil {
		g.at.Offset = clock.Sub(g.now)
	}
	if g.s.cfg.Clock == nil && clock >= g.known && !g.at.Suspect() {
		g.now = max(g.now, g.s.time.Bounds().Low)
	}
	return g.now
}

// Get implements storage.Store.
func (s *Store) Get(ctx context.Context, ids []claim.Key) ([]storage.Found, error) {
	return onKeys(ctx, s, ids, func(k *claim.Key) *claim.Key { return k }, s.get)
}

func (s *Store) get(ctx context.Context, ids []claim.Key) ([]storage.Found, error) {
	if err := s.checkNotBehind(ctx); err != nil {
		return nil, err
	}
	key := func(i int) *claim.Key { return &ids[i] }
	k, f := sorted(len(ids), key), newFound(len(ids))
	err := s.exec(ctx, s.traffic, readsKeys, func(t *txn) []query { return []query{s.readBack(k, t.bounds, f)} })
	if err != nil {
		return nil, err
	}
	s.withhold(f, func(int) bool { return false })
	s.finish(ctx, k, f, key, func(int) *claim.Completion { return nil }, storage.ErrUnavailable)
	return f.items, nil
}

// fillRecords sets each record's key and loads its out-of-line body. It skips the read if the
// request supplied the same body. If a read fails, only the affected items fail, with sentinel.
// After a committed write, sentinel must not imply that nothing was applied.
func (s *Store) finish(ctx context.Context, k *keys, f *found, key func(int) *claim.Key, given func(int) *claim.Completion, otherwise error) {
	for i := range f.items {
		rec := &f.items[i].Record
		if rec.State != claim.Absent {
			rec.Key = *key(i)
		}
		if c := given(i); c != nil && f.aside[i] > 0 && f.aside[i] == int64(len(c.Body)) && c.Sum == rec.Completion.Sum {
			rec.Completion.Body, f.aside[i] = c.Body, 0
		}
	}
	if err := s.bodies(ctx, k, f, key); err != nil {
		otherwise = fmt.Errorf("%w: read a result: %v", otherwise, err) //nolint:errorlint // the cause's sentinel could contradict the item's
	}
	for i, size := range f.aside {
		if size > 0 {
			f.items[i] = storage.Found{Err: storage.KeySeen(otherwise)}
		}
	}
}

// fillBodies reads the pending bodies. A missing body normally means that its record was just
// forgotten, replaced or swept, so the record is read again.
func (s *Store) bodies(ctx context.Context, k *keys, f *found, key func(int) *claim.Key) error {
	s.omit(k, f)
	for range lookAgainMax {
		lost, err := s.readBodies(ctx, k, f)
		if err != nil || len(lost) == 0 {
			return err
		}
		again, before := k.only(lost), slices.Clone(f.items)
		err = s.exec(ctx, s.traffic, readsKeys, func(t *txn) []query { return []query{s.readBack(again, t.bounds, f)} })
		if err != nil {
			return err
		}
		for _, p := range lost {
			i := k.order[p]
			rec := &f.items[i].Record
			if rec.State != claim.Absent {
				rec.Key = *key(i)
			}
			if f.aside[i] > 0 && rec.Version == before[i].Record.Version {
				f.set(i, storage.Found{Err: storage.KeySeen(fmt.Errorf("%w: the result of a completed record is missing", storage.ErrDamaged))})
			}
		}
	}
	return nil
}

// omitExcessBodies omits the bodies beyond callBytesMax.
func (s *Store) omit(k *keys, f *found) {
	total := int64(0)
	for _, i := range k.order {
		if total += f.aside[i]; f.aside[i] > 0 && total > callBytesMax {
			f.items[i].Record.Completion = f.items[i].Record.Completion.Without(claim.BatchBudget)
			f.aside[i] = 0
		}
	}
}

// readBodies reads the pending bodies in chunks, and returns the positions of missing ones.
func (s *Store) readBodies(ctx context.Context, k *keys, f *found) (lost []int, err error) {
	var places []int
	bytes := int64(0)
	flush := func() error {
		if len(places) == 0 {
			return nil
		}
		missing, err := s.readSomeBodies(ctx, k, f, places)
		lost, places, bytes = append(lost, missing...), nil, 0
		return err
	}
	for p, i := range k.order {
		if f.aside[i] == 0 {
			continue
		}
		if bytes+f.aside[i] > bodyBytesMax {
			if err := flush(); err != nil {
				return nil, err
			}
		}
		places, bytes = append(places, p), bytes+f.aside[i]
	}
	return lost, flush()
}

func (s *Store) readSomeBodies(ctx context.Context, k *keys, f *found, places []int) (lost []int, err error) {
	some := k.only(places)
	fences := make([]int64, len(places))
	for j, p := range places {
		fences[j] = int64(f.items[k.order[p]].Record.Fence)
	}
	bodies := map[int][]byte{}
	err = s.exec(ctx, s.traffic, peeks, func(*txn) []query {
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
	for _, p := range places {
		i := k.order[p]
		body, ok := bodies[i]
		if !ok || int64(len(body)) != f.aside[i] {
			lost = append(lost, p)
			continue
		}
		f.items[i].Record.Completion.Body, f.aside[i] = body, 0
	}
	return lost, nil
}
