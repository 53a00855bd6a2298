package pebble

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/warifu/warifu/storage"
)

const (
	filterBitsPerKey = 10 // with filterHashes: 0.96 % false positives when full
	filterHashes     = 6
	// auditEvery: one in so many negatives is read all the same. A hit is
	// corruption.
	auditEvery = 1024
	// rebuildRetry is how long to wait after a rebuild that failed.
	rebuildRetry = 10 * time.Second
)

// filter is the completeness filter: it knows every stored key, so that a key
// it has never seen needs no read. A false negative would be corruption, so it
// is used only once built from a full scan, every key enters it before it is
// written, and a generation is replaced only by one that was built from a full
// scan while writes entered both. Its bits are guarded by Store.mu; counters
// are atomic. What enters is the hash of a key with the seed of this process, so
// that nobody can craft collisions.
type filter struct {
	off     bool
	keysMin int64
	bitsMax uint64

	// Guarded by Store.mu.
	current  *blockedBloom // nil: not ready
	next     *blockedBloom // being built; writes enter it too
	capacity int64         // keys at which the generation in use is full

	isReady        atomic.Bool
	count          atomic.Int64 // keys in the filter; deleted ones too
	records        atomic.Int64 // stored, once ready; deleted ones are not among them
	size           atomic.Int64 // bytes
	rebuild        chan struct{}
	skipped        atomic.Int64
	positives      atomic.Int64
	falsePositives atomic.Int64
	audited        atomic.Int64
	auditHit       atomic.Int64
	rebuilds       atomic.Int64
	building       sync.Mutex // one rebuild at a time
}

// init prepares the filter; that of an empty store is complete as it is.
func (f *filter) init(cfg Config, empty bool) {
	f.off = cfg.NoFilter
	f.keysMin = cfg.FilterKeysMin
	f.bitsMax = uint64(cfg.FilterBytesMax) * 8
	f.rebuild = make(chan struct{}, 1)
	if empty && !f.off {
		f.install(f.newGeneration(f.keysMin), f.keysMin, 0, 0)
	}
}

func (f *filter) newGeneration(keys int64) *blockedBloom {
	return newBlockedBloom(min(uint64(keys)*filterBitsPerKey, f.bitsMax))
}

// install replaces the generation in use, made of a scan that found count records,
// and since whose beginning records have grown by more. Store.mu is held.
func (f *filter) install(b *blockedBloom, capacity, count, delta int64) {
	f.current, f.capacity = b, capacity
	f.count.Store(count)
	f.records.Store(count + delta)
	f.size.Store(int64(b.bitCount() / 8))
	f.isReady.Store(true)
}

func (f *filter) ready() bool { return f.current != nil }

// testAndAdd adds a key by its hash and reports whether it may have been there before,
// and whether a negative is due for an audit.
func (f *filter) testAndAdd(hash uint64) (seen, audit bool) {
	if seen = f.current.add(hash); seen {
		return true, false
	}
	if f.next != nil {
		f.next.add(hash)
	}
	f.countKey()
	return false, f.skipped.Add(1)%auditEvery == 0
}

// add enters a key that is about to be written.
func (f *filter) add(hash uint64) {
	if f.current == nil && f.next == nil {
		return
	}
	if f.current != nil && !f.current.add(hash) {
		f.countKey()
	}
	if f.next != nil {
		f.next.add(hash)
	}
}

func (f *filter) countKey() {
	if f.count.Add(1) == f.capacity && f.current.bitCount() < f.bitsMax {
		notify(f.rebuild)
	}
}

func (f *filter) countPositives(positives, absent int) {
	f.positives.Add(int64(positives))
	f.falsePositives.Add(int64(absent))
}

// recordCount is about how many records there are; -1 while nobody has counted them. The
// filter's own count falls with its next generation only.
func (f *filter) recordCount() int64 {
	if !f.isReady.Load() {
		return -1
	}
	return max(f.records.Load(), 0)
}

func (f *filter) stats() storage.FilterStats {
	keys, size := f.count.Load(), f.size.Load()
	var fill float64
	if size > 0 {
		// Expected share of bits set; counting them would touch all memory.
		fill = 1 - math.Pow(1-1/float64(size*8), float64(keys*filterHashes))
	}
	return storage.FilterStats{
		Ready: f.isReady.Load(), Keys: keys, Bytes: size, Fill: fill,
		Skipped: f.skipped.Load(), Passed: f.positives.Load(), FalsePositives: f.falsePositives.Load(),
		Audited: f.audited.Load(), AuditHits: f.auditHit.Load(), Rebuilds: f.rebuilds.Load(),
	}
}

// auditFailed drops a filter that has denied a stored key. Store.mu is held.
func (s *Store) auditFailed(ks *keyset) error {
	clear(ks.values) // the call fails as a whole
	s.filter.auditHit.Add(1)
	s.filter.current = nil
	s.filter.isReady.Store(false)
	s.cfg.Logger.Error("the filter missed a stored key and is being rebuilt; keys may have been granted twice since the last rebuild")
	notify(s.filter.rebuild)
	return fmt.Errorf("filter audit: %w", storage.KeySeen(storage.ErrUnavailable))
}

// runFilter builds the filter when it is not ready and rebuilds it, larger,
// when it is full. Without a filter it only finds the leases.
func (s *Store) runFilter(ctx context.Context) error {
	retry := time.NewTimer(0)
	defer retry.Stop()
	failed := false
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.closing:
			return nil
		case <-s.filter.rebuild:
		case <-retry.C:
			if s.isScanned() && !failed {
				continue
			}
		}
		err := s.RebuildFilter(ctx)
		failed = err != nil
		switch {
		case err == nil, ctx.Err() != nil, errors.Is(err, storage.ErrClosed):
		case errors.Is(err, storage.ErrDamaged):
			return err
		default:
			s.cfg.Logger.Warn("filter rebuild failed; will retry", "cause", err)
			retry.Reset(rebuildRetry)
		}
	}
}

// isScanned reports whether the filter and the index of leases know what was
// stored before the store was opened.
func (s *Store) isScanned() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.leases.loaded && (s.filter.off || s.filter.ready())
}

// RebuildFilter builds the filter anew from a full scan while writes enter both
// generations, and then puts it in place of the old one. The first call after Open
// also loads the leases, even if the filter is off.
func (s *Store) RebuildFilter(ctx context.Context) error {
	f := &s.filter
	f.building.Lock()
	defer f.building.Unlock()
	if err := s.loadLeases(ctx); err != nil || f.off {
		return err
	}
	known := f.count.Load()
	if !f.isReady.Load() {
		known = s.estimateRecords()
	}
	capacity := max(f.keysMin, filterCapacity(known))
	next := f.newGeneration(capacity)
	s.mu.Lock()
	f.next = next
	before := f.records.Load()
	s.mu.Unlock()
	count, err := s.readKeys(ctx, next)
	s.mu.Lock()
	defer s.mu.Unlock()
	f.next = nil
	if err != nil {
		return err
	}
	f.install(next, capacity, count, f.records.Load()-before)
	f.rebuilds.Add(1)
	if count > capacity { // it outgrew its room while it was built
		f.count.Store(capacity - 1)
		f.countKey()
		f.count.Store(count)
	}
	return nil
}

// filterCapacity is the room for a store of so many keys. Each rebuild reads
// every key, so a small filter grows fast. A large one takes 2 bytes for a key.
func filterCapacity(keys int64) int64 {
	const small = 16 << 20 // 20 MiB
	return max(keys*8/5, min(keys*4, small))
}

// estimateRecords guesses how many records there are before anybody has
// counted them: what the tables hold, versions that are not compacted yet
// included. Too many costs memory until the next rebuild, too few a second scan.
func (s *Store) estimateRecords() (n int64) {
	levels, err := s.db.SSTables(pebble.WithProperties())
	if err != nil {
		s.cfg.Logger.Warn("cannot estimate the number of keys; the filter may be built twice", "cause", err)
		return 0
	}
	for _, tables := range levels {
		for i := range tables {
			if p := tables[i].Properties; p != nil {
				n += int64(p.NumEntries) - 2*int64(p.NumDeletions)
			}
		}
	}
	return max(n, 0)
}
