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

// lease is an entry of leaseIndex: a record's key and the time at which its lease expires.
type lease struct {
	until claim.Time
	key   string // encoded record key
}

func compareLeases(a, b lease) int {
	return cmp.Or(cmp.Compare(a.until, b.until), cmp.Compare(a.key, b.key))
}

// leaseIndex lists the leases of the records that end in doubt, ordered by expiry. It
// exists only in memory, and loadLeases rebuilds it at startup. Store.mu guards it.
//
// A write during that rebuild can leave a stale entry, so Store.Lapsed checks each expired entry
// against its record and removes the stale ones. A lease granted on the same record in the meantime
// is safe: it has a later expiry, and so is a different entry.
type leaseIndex struct {
	byExpiry *btreemap.BTreeMap[lease, struct{}]
	loaded   bool // the index includes leases from before Open
}

const leasesDegree = 32

func (l *leaseIndex) init(empty bool) {
	l.byExpiry, l.loaded = btreemap.New[lease, struct{}](leasesDegree, compareLeases), empty
}

func (l *leaseIndex) add(x lease)    { l.byExpiry.ReplaceOrInsert(x, struct{}{}) }
func (l *leaseIndex) remove(x lease) { l.byExpiry.Delete(x) }

// due returns up to limit expired leases that sort after the given one, and whether there are more.
// The zero lease sorts first.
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

type leaseChange struct {
	lease
	removed bool
}

// trackLease adds to the current commit the index changes caused by writing rec. The old parameter
// is the previous record, or nil for an insert. For a deletion, rec is nil.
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

func (l *leaseIndex) apply(changes []leaseChange) {
	for _, c := range changes {
		if c.removed {
			l.remove(c.lease)
		} else {
			l.add(c.lease)
		}
	}
}

// storedLease returns the index entry for an encoded record, if it needs one. It decodes only
// records that are unfinished.
func storedLease(encoded, value []byte) (x lease, ok bool, err error) {
	if len(value) > stateOffset && !isUnfinished(value) {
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
	loaded := s.mu.leases.loaded
	s.mu.Unlock()
	if loaded {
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

// loadLeases pauses for leasesPause after each leasesStep keys.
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
		after = first // its empty key sorts before all leases that expire exactly at After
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
			rec.StepResults = nil
			out.Records = append(out.Records, rec)
		}
	}
	s.removeStaleLeases(stale)
	return out, nil
}

// leaseRecord returns the record of index entry x. It decodes the given value, which comes from a
// memtable, or reads the record from Pebble if that is nil.
func (s *Store) leaseRecord(x lease, value []byte) (rec claim.Record, err error) {
	key, err := parseRecordKey([]byte(x.key))
	if err != nil {
		return rec, s.wrapError("lapsed", err)
	}
	_, err = s.decode(value, []byte(x.key), key, &rec)
	return rec, err
}

func (s *Store) removeStaleLeases(stale []lease) {
	if len(stale) == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, x := range stale {
		s.mu.leases.remove(x)
	}
}

var errLeasesLoading = fmt.Errorf("find expired leases: the store is still loading leases after startup: %w", storage.ErrUnavailable)

const leaseCursor = 'l'

// cursor returns a cursor that resumes after l.
func (l lease) cursor() []byte {
	return append(binary.BigEndian.AppendUint64([]byte{leaseCursor}, uint64(l.until)), l.key...)
}

// parseLeaseCursor is the inverse of cursor. An empty cursor starts at the beginning.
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
