package pebble

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"slices"
	"time"

	"github.com/RaduBerinde/btreemap"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Leases that end in doubt are ordered by their ends in memory only. After a
// start, loadLeases finds them through the unfinished index.
//
// A record in the index may have moved on while a scan was under way: whoever
// finds it looks at the record, and drops what is stale. No lease comes back at an
// end that is past.

// lease is the end of a lease that leaves its record in doubt.
type lease struct {
	until claim.Time
	key   string // of the record, encoded
}

func compareLeases(a, b lease) int {
	return cmp.Or(cmp.Compare(a.until, b.until), cmp.Compare(a.key, b.key))
}

// leaseIndex are all of them, by their ends. Store.mu guards them.
type leaseIndex struct {
	byExpiry *btreemap.BTreeMap[lease, struct{}]
	loaded   bool // those from before the store was opened are among them
}

const leasesDegree = 32

// init: an empty store has none.
func (l *leaseIndex) init(empty bool) {
	l.byExpiry, l.loaded = btreemap.New[lease, struct{}](leasesDegree, compareLeases), empty
}

func (l *leaseIndex) add(x lease)    { l.byExpiry.ReplaceOrInsert(x, struct{}{}) }
func (l *leaseIndex) remove(x lease) { l.byExpiry.Delete(x) }

// due returns up to limit of those that ended at now or before, from behind a
// cursor, and whether there are more. The zero cursor is before all.
func (l *leaseIndex) due(now claim.Time, after lease, limit int) (found []lease, more bool) {
	l.byExpiry.AscendFunc(btreemap.GT(after), btreemap.LT(lease{until: now + 1}), func(x lease, _ struct{}) bool {
		if len(found) == limit {
			more = true
			return false
		}
		found = append(found, x)
		return true
	})
	return found, more
}

// leaseChange is what a commit does to the index.
type leaseChange struct {
	lease
	removed bool
}

// trackLease notes what a write means for the index. old is nil for a new key,
// rec for one that is deleted.
func (b *builder) trackLease(key []byte, rec, old *claim.Record) {
	was, is := old != nil && old.EndsInDoubt(), rec != nil && rec.EndsInDoubt()
	if was && is && old.LeaseUntil == rec.LeaseUntil {
		return
	}
	if was {
		b.leases = append(b.leases, leaseChange{lease{old.LeaseUntil, string(key)}, true})
	}
	if is {
		b.leases = append(b.leases, leaseChange{lease{rec.LeaseUntil, string(key)}, false})
	}
}

// apply makes what a builder noted true. Store.mu is held.
func (l *leaseIndex) apply(changes []leaseChange) {
	for _, c := range changes {
		if c.removed {
			l.remove(c.lease)
		} else {
			l.add(c.lease)
		}
	}
}

// storedLease returns the lease of a stored record, if its end leaves it in
// doubt. Most are not in progress, and not decoded.
func storedLease(encoded, value []byte) (x lease, ok bool, err error) {
	if len(value) > stateOffset && claim.State(value[stateOffset]) != claim.InProgress {
		return lease{}, false, nil
	}
	var rec claim.Record
	if _, err := decodeRecord(&rec, claim.Key{}, value); err != nil {
		return lease{}, false, err
	}
	return lease{rec.LeaseUntil, string(encoded)}, rec.EndsInDoubt(), nil
}

// loadLeases adds the leases from before the store was opened, once.
func (s *Store) loadLeases(ctx context.Context) error {
	s.mu.Lock()
	known := s.mu.leases.loaded
	s.mu.Unlock()
	if known {
		return nil
	}
	if err := s.enter(ctx, 0); err != nil {
		return err
	}
	defer s.closeMu.RUnlock()
	for lower := recordLower; ; time.Sleep(leasesPause) {
		cursor, err := s.walkUnfinished(ctx, lower, recordUpper, leasesStep, func(key []byte, rec *claim.Record) (bool, error) {
			if rec.EndsInDoubt() {
				s.mu.Lock()
				defer s.mu.Unlock()
				s.mu.leases.add(lease{rec.LeaseUntil, string(key)})
			}
			return false, nil
		})
		if err != nil {
			return err
		}
		if cursor == nil {
			break
		}
		lower = append(slices.Clip(cursor), 0)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.leases.loaded = true
	return nil
}

// loadLeases pauses for leasesRest after each leasesStep keys.
const (
	leasesStep  = 64 * scanPauseEvery
	leasesPause = 64 * pauseDuration
)

// Lapsed implements storage.Store.
func (s *Store) Lapsed(ctx context.Context, step storage.LapseStep) (storage.Lapses, error) {
	if err := step.Check(1); err != nil {
		return storage.Lapses{}, err
	}
	after, err := parseLeaseCursor(step.Cursor)
	if err != nil {
		return storage.Lapses{}, err
	}
	if first := (lease{until: step.After}); compareLeases(after, first) < 0 {
		after = first // no key is empty: all that ended at After are behind it
	}
	if err := s.enter(ctx, 0); err != nil {
		return storage.Lapses{}, err
	}
	defer s.closeMu.RUnlock()
	now, suspect := s.clock.now()
	if suspect {
		return storage.Lapses{}, storage.ErrClockSuspect
	}
	out, err := s.lapsed(after, step.Limit, now)
	if err != nil {
		return storage.Lapses{}, err
	}
	return out, s.waitDurable(ctx, s.latestCommit(nil))
}

func (s *Store) lapsed(after lease, limit int, now claim.Time) (storage.Lapses, error) {
	s.mu.Lock()
	if !s.mu.leases.loaded {
		s.mu.Unlock()
		return storage.Lapses{}, errLeasesLoading
	}
	found, more := s.mu.leases.due(now, after, limit)
	values := make([][]byte, len(found))
	for i := range found {
		values[i] = s.memtableValue(maphash.String(s.seed, found[i].key), []byte(found[i].key))
	}
	s.mu.Unlock()
	if s.cfg.hooks.lapsedFound != nil {
		s.cfg.hooks.lapsedFound()
	}
	out := storage.Lapses{Now: now, Looked: len(found)}
	if more {
		out.Cursor = found[len(found)-1].cursor()
	}
	var stale []lease
	for i, x := range found {
		rec, err := s.leaseRecord(x, values[i])
		switch {
		case err != nil:
			return storage.Lapses{}, err
		case !rec.EndsInDoubt() || rec.LeaseUntil != x.until:
			stale = append(stale, x)
		case rec.Overdue(now):
			out.Records = append(out.Records, rec)
		}
	}
	s.forgetLeases(stale)
	return out, nil
}

// leaseRecord reads the record of a lease, from memory where that has it.
func (s *Store) leaseRecord(x lease, value []byte) (rec claim.Record, err error) {
	key, err := parseRecordKey([]byte(x.key))
	if err != nil {
		return rec, s.wrapError("lapsed", err)
	}
	_, err = s.decode(value, []byte(x.key), key, &rec)
	return rec, err
}

func (s *Store) forgetLeases(stale []lease) {
	if len(stale) == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, x := range stale {
		s.mu.leases.remove(x)
	}
}

// errLeasesUnknown: Run is about to find out.
var errLeasesLoading = fmt.Errorf("find expired leases: the store is still loading leases after startup: %w", storage.ErrUnavailable)

const leaseCursor = 'l'

// cursor names the place behind x.
func (x lease) cursor() []byte {
	return append(binary.BigEndian.AppendUint64([]byte{leaseCursor}, uint64(x.until)), x.key...)
}

// parseLeaseCursor is the inverse of cursor; no bytes are the beginning.
func parseLeaseCursor(b []byte) (lease, error) {
	if len(b) == 0 {
		return lease{}, nil
	}
	const head = 1 + 8
	if len(b) <= head || b[0] != leaseCursor || b[head] != recordPrefix {
		return lease{}, storage.ErrCursor
	}
	if _, err := parseRecordKey(b[head:]); err != nil {
		return lease{}, storage.ErrCursor
	}
	return lease{claim.Time(binary.BigEndian.Uint64(b[1:])), string(b[head:])}, nil
}
