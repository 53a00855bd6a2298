package pebble

import (
	"context"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storetime"
)

// InsertOrGet implements storage.Store. All of a call's inserts share one commit.
func (s *Store) InsertOrGet(ctx context.Context, reqs []claim.Request) ([]storage.Found, error) {
	if err := s.enter(ctx, len(reqs)); err != nil {
		return nil, err
	}
	defer s.closeMu.RUnlock()
	if err := s.upgradeFormat(); err != nil {
		return nil, err
	}
	ks, err := s.encodeKeys(len(reqs), func(i int) *claim.Key { return &reqs[i].Key })
	if err != nil {
		return nil, err
	}
	defer ks.free()
	found := make([]storage.Found, len(reqs))
	var c *commit
	var at storetime.Reading
	if err = s.lockAndLoad(ctx, ks, true); err == nil {
		if at = s.clock.read(); at.Behind() {
			s.mu.Unlock()
			return nil, storage.ErrClockSuspect
		}
		c = s.unlockAndCommit(ctx, s.insertAbsent(ks, reqs, found, at))
	}
	for i := range found { // decode even after an error, so that the failure can report which keys have records
		if _, err := s.decodeLoaded(ks, i, reqs[i].Key, &found[i].Record); err != nil {
			return failedAfterReads(found, reqs, err)
		}
	}
	if err == nil {
		err = s.waitDurable(ctx, c)
	}
	if err != nil {
		return failedAfterReads(found, reqs, err)
	}
	return withTime(at, found), nil
}

// withTime sets Found.Now, the store time, for each item that has not failed.
func withTime(at storetime.Reading, found []storage.Found) []storage.Found {
	for i := range found {
		if f := &found[i]; f.Err == nil {
			f.Now = at.For(&f.Record)
		}
	}
	return found
}

// insertAbsent builds a record for each loaded key that has none. Store.mu is held.
func (s *Store) insertAbsent(ks *keyset, reqs []claim.Request, found []storage.Found, at storetime.Reading) *builder {
	b := newBuilder(at.Now)
	for i := range reqs {
		if len(ks.values[i]) > 0 {
			continue
		}
		s.filter.add(ks.hashes[i]) // even if lockAndLoad added it: a rebuild of the Bloom filter that began since then would miss the key
		s.insert(b, ks.key(i), &reqs[i], &found[i], at)
	}
	absent := 0
	for _, i := range ks.positives {
		if len(ks.values[i]) == 0 {
			absent++
		}
	}
	s.filter.countPositives(len(ks.positives), absent)
	return b
}

// insert stores a new record, unless its name was just renamed, its event is too old or the disk is full.
func (s *Store) insert(b *builder, key []byte, r *claim.Request, f *storage.Found, at storetime.Reading) {
	switch {
	case s.recentWrites.aliases.outdated(r):
		f.Err = storage.ErrOutdated
	case b.now >= r.InsertBefore && at.Suspect():
		f.Err = storage.ErrClockSuspect
	case b.now >= r.InsertBefore: // too old: it stays absent
	case s.disk.rejectsClaims():
		f.Err = storage.ErrFull
	default:
		f.Record = claim.FreshDated(r, at.Now, at.Latest(), s.mu.floor)
		s.dropBodyIfFull(&f.Record)
		b.put(key, &f.Record, nil, false)
		s.filter.records.Add(1)
	}
}

// dropBodyIfFull omits the result body if the disk is nearly full. The completion is still stored.
func (s *Store) dropBodyIfFull(r *claim.Record) {
	if r.Completion != nil && len(r.Completion.Body) > 0 && s.disk.dropsBodies() {
		r.Completion = r.Completion.Without(claim.StoreFull)
	}
}

// Get implements storage.Store.
func (s *Store) Get(ctx context.Context, keys []claim.Key) ([]storage.Found, error) {
	if err := s.enter(ctx, len(keys)); err != nil {
		return nil, err
	}
	defer s.closeMu.RUnlock()
	ks, err := s.encodeKeys(len(keys), func(i int) *claim.Key { return &keys[i] })
	if err != nil {
		return nil, err
	}
	defer ks.free()
	found := make([]storage.Found, len(keys))
	at := s.clock.read()
	if at.Behind() {
		return nil, storage.ErrClockSuspect
	}
	if err := s.readAll(ctx, ks, keys, found); err != nil {
		return failedAfterReads(found, nil, err)
	}
	if err := s.waitDurable(ctx, s.latestCommit(nil)); err != nil {
		return failedAfterReads(found, nil, err)
	}
	return withTime(at, found), nil
}

// stepBytesWhenFull is the largest save of step results that a nearly full disk accepts. A larger one is
// refused and resent. Without its result, the rest of the event could never run.
const stepBytesWhenFull = 4 << 10

// Transition implements storage.Store.
func (s *Store) Transition(ctx context.Context, ts []claim.Transition) ([]storage.Found, error) {
	found, err := s.change(ctx, len(ts), func(i int) *claim.Key { return &ts[i].Key },
		func(i int, cur *claim.Record, at storetime.Reading) (claim.Record, bool, error) {
			t := &ts[i]
			next, changed, _ := t.ApplyDated(cur, at.Now, at.Latest())
			if len(next.StepResults)-len(cur.StepResults) > stepBytesWhenFull && s.disk.dropsBodies() {
				return claim.Record{}, false, storage.ErrFull
			}
			if at.Behind() && !changed && t.Kind == claim.Extend { // after the clock jumped back, store time cannot prove that the lease expired
				return claim.Record{}, false, storage.ErrClockSuspect
			}
			return next, changed, nil
		})
	for i := range found {
		if found[i].Applied && ts[i].Kind == claim.SaveSteps {
			found[i].Record.StepResults = nil
		}
	}
	return found, err
}

// Replace implements storage.Store.
func (s *Store) Replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error) {
	return s.change(ctx, len(swaps), func(i int) *claim.Key { return &swaps[i].Key },
		func(i int, cur *claim.Record, at storetime.Reading) (claim.Record, bool, error) {
			if at.Behind() || at.Suspect() && storetime.TrustsClock(swaps[i].Kind, cur.State) {
				return claim.Record{}, false, storage.ErrClockSuspect
			}
			next, ok := swaps[i].ApplyDated(cur, at.Now, at.Latest(), s.mu.floor)
			return next, ok, nil
		})
}

// change atomically reads n records, passes each to the callback, and writes the changed ones.
func (s *Store) change(ctx context.Context, n int, key func(int) *claim.Key,
	update func(i int, cur *claim.Record, at storetime.Reading) (claim.Record, bool, error),
) ([]storage.Found, error) {
	if err := s.enter(ctx, n); err != nil {
		return nil, err
	}
	defer s.closeMu.RUnlock()
	if err := s.upgradeFormat(); err != nil {
		return nil, err
	}
	ks, err := s.encodeKeys(n, key)
	if err != nil {
		return nil, err
	}
	defer ks.free()
	found := make([]storage.Found, n)
	c, err := s.commitChanges(ctx, ks, key, update, found)
	if err != nil {
		return nil, err
	}
	if err := s.waitDurable(ctx, c); err != nil {
		return nil, err
	}
	return found, nil
}

func (s *Store) commitChanges(ctx context.Context, ks *keyset, key func(int) *claim.Key,
	update func(int, *claim.Record, storetime.Reading) (claim.Record, bool, error), found []storage.Found,
) (*commit, error) {
	if err := s.lockAndLoad(ctx, ks, false); err != nil {
		return nil, err
	}
	at := s.clock.read()
	b := newBuilder(at.Now)
	for i := range found {
		f := &found[i]
		separateBody, err := s.decodeLoaded(ks, i, *key(i), &f.Record)
		if err != nil {
			s.mu.Unlock()
			b.discard()
			return nil, err
		}
		switch next, changed, err := update(i, &f.Record, at); {
		case err != nil:
			*f = storage.Found{Err: err}
		case changed:
			if next.Completion != f.Record.Completion { // never drop a body that was already stored and acknowledged
				s.dropBodyIfFull(&next)
			}
			b.put(ks.key(i), &next, &f.Record, separateBody)
			f.Record, f.Applied = next, true
		}
	}
	withTime(at, found)
	return s.unlockAndCommit(ctx, b), nil
}
