package pebble

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/storage"
)

const (
	filterBitsPerKey = 10 // gives the Bloom filter 0.96 % false positives when full
	filterHashes     = 6
	// One in auditEvery of the filter's "not present" answers is audited: it is checked against the
	// store, to detect a corrupt filter.
	auditEvery   = 1024
	rebuildRetry = 10 * time.Second
	// A store with fewer than FilterKeysMin/scanDivisor records is scanned at its start, which takes
	// a fraction of a second and also counts and verifies them.
	scanDivisor = 8
)

// filter is a Bloom filter of all stored record keys, which lets the claim of a new key skip its
// read. A false negative would grant an event twice, so three rules apply:
//
//   - The filter is used only once it has the keys from before Open. They come from the engine's
//     tables and their filters (table_filters.go), or from a full scan.
//   - Every key is added before its record is written.
//   - During a rebuild, writes add their keys to both the old and the new bit array (generation).
//
// Keys are hashed with Store.seed, so that clients cannot craft collisions.
type filter struct {
	off     bool
	keysMin int64
	bitsMax uint64

	// Guarded by Store.mu.
	current  *blockedBloom // nil until built
	next     *blockedBloom // non-nil during a rebuild
	tables   tableFilters  // most keys from before Open, until a rebuild adds them to current
	capacity int64         // key count that triggers a rebuild
	counted  bool          // records did not start from an estimate

	isReady        atomic.Bool
	count          atomic.Int64 // keys in the filter, including deleted ones
	records        atomic.Int64 // records in the store; valid once ready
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

// init prepares the filter. For an empty store it is ready without a scan.
func (f *filter) init(cfg Config, empty bool) {
	f.off = cfg.NoFilter
	f.keysMin = cfg.FilterKeysMin
	f.bitsMax = uint64(cfg.FilterBytesMax) * 8
	f.rebuild = make(chan struct{}, 1)
	if empty && !f.off {
		f.install(f.newGeneration(f.keysMin), f.keysMin, 0, 0)
	}
}

// loadFilter makes the filter ready without a full scan. Recovery has flushed the log and nothing has
// been written since, so every record is in a table. If a table is unreadable, runFilter
// scans instead.
func (s *Store) loadFilter(records int64) {
	f := &s.filter
	if f.off || f.ready() {
		return
	}
	counted := records != countUnknown
	if !counted {
		records = s.estimateRecords()
	}
	if records < f.keysMin/scanDivisor {
		return
	}
	const tablesShare = 7 // eighths of the memory; the rest is for new keys
	keys, err := s.readFlushedKeys(cmp.Or(s.cfg.hooks.keysRead, compactSublevels*s.cfg.MemTableBytes), s.cfg.FilterBytesMax*tablesShare/8)
	if err != nil {
		s.cfg.Logger.Warn("cannot load the filter from the tables; building it from a full scan", "cause", err)
		return
	}
	read := int64(len(keys.hashes))
	room := min(max(f.keysMin, filterCapacity(records))-records, (s.cfg.FilterBytesMax-keys.tables.bytes)*8/filterBitsPerKey-read)
	generation := f.newGeneration(read + room)
	for _, hash := range keys.hashes {
		generation.add(hash)
	}
	f.install(generation, records+room, records, 0)
	f.tables, f.counted = keys.tables, counted
	f.size.Add(keys.tables.bytes)
}

func (f *filter) newGeneration(keys int64) *blockedBloom {
	return newBlockedBloom(min(uint64(keys)*filterBitsPerKey, f.bitsMax))
}

// install makes b the current generation. count is the number of records that its scan found, and
// delta is the net change since the scan started. Store.mu is held.
func (f *filter) install(b *blockedBloom, capacity, count, delta int64) {
	f.current, f.tables, f.capacity, f.counted = b, tableFilters{}, capacity, true
	f.count.Store(count)
	f.records.Store(count + delta)
	f.size.Store(int64(b.bitCount() / 8))
	f.isReady.Store(true)
}

func (f *filter) ready() bool { return f.current != nil }

// verdict is the filter's answer for a key.
type verdict uint8

const (
	verdictAbsent verdict = iota
	verdictAudit          // absent, but the caller must verify that with a read
	verdictSeen           // may be in the current generation
	// verdictInTable means that a table may have the key. Each level of tables adds 1% of false
	// positives, however empty the filter is, so they are not counted as a sign of saturation.
	verdictInTable
)

// testAndAdd adds a key and reports whether it may already have been in the filter.
func (f *filter) testAndAdd(hash uint64, key []byte) verdict {
	if f.current.add(hash) {
		return verdictSeen
	}
	if f.next != nil {
		f.next.add(hash)
	}
	f.countKey()
	switch {
	case f.tables.mayContain(key):
		f.positives.Add(1)
		return verdictInTable
	case f.skipped.Add(1)%auditEvery == 0:
		f.audited.Add(1)
		return verdictAudit
	}
	return verdictAbsent
}

// add inserts the hash of a key that is about to be written.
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

// recordCount estimates the number of stored records, or returns -1 until the filter is built.
func (f *filter) recordCount() int64 {
	if !f.isReady.Load() {
		return -1
	}
	return max(f.records.Load(), 0)
}

// countToSave returns the number of records, unless it is an estimate. Store.mu is held.
func (f *filter) countToSave() int64 {
	if !f.counted {
		return countUnknown
	}
	return max(f.records.Load(), 0)
}

func (f *filter) stats() storage.FilterStats {
	keys, size := f.count.Load(), f.size.Load()
	var fill float64
	if size > 0 {
		// Estimate the fraction of set bits, because counting would read the whole filter.
		fill = 1 - math.Pow(1-1/float64(size*8), float64(keys*filterHashes))
	}
	return storage.FilterStats{
		Ready: f.isReady.Load(), Keys: keys, Bytes: size, Fill: fill,
		Skipped: f.skipped.Load(), Passed: f.positives.Load(), FalsePositives: f.falsePositives.Load(),
		Audited: f.audited.Load(), AuditHits: f.auditHit.Load(), Rebuilds: f.rebuilds.Load(),
	}
}

// auditFailed discards the filter after a false negative and requests a rebuild. Store.mu is held.
func (s *Store) auditFailed(ks *keyset) error {
	clear(ks.values) // discard the values already read, because the whole batch fails
	s.filter.auditHit.Add(1)
	s.filter.current, s.filter.tables = nil, tableFilters{}
	s.filter.isReady.Store(false)
	s.cfg.Logger.Error("the filter missed a stored key and is being rebuilt; keys may have been granted twice since the last rebuild")
	notify(s.filter.rebuild)
	return fmt.Errorf("filter audit: %w", storage.KeySeen(storage.ErrUnavailable))
}

// runFilter builds the filter if Open did not, and rebuilds it when it is full or fails an audit.
// It also loads the in-memory index of leases, even if the filter is off.
func (s *Store) runFilter(ctx context.Context) error {
	retry := time.NewTimer(0)
	defer retry.Stop()
	requested := false
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.closing:
			return nil
		case <-s.filter.rebuild:
			requested = true
		case <-retry.C:
		}
		err := s.buildIndexes(ctx, requested)
		requested = requested && err != nil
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

// RebuildFilter replaces the Bloom filter with one built from a full scan, while writes continue.
// The first call after Open also loads the lease index, even if the filter is off.
func (s *Store) RebuildFilter(ctx context.Context) error { return s.buildIndexes(ctx, true) }

// buildIndexes loads the lease index and builds the filter, unless they are ready. With rebuild, it
// replaces a ready filter.
func (s *Store) buildIndexes(ctx context.Context, rebuild bool) error {
	f := &s.filter
	f.building.Lock()
	defer f.building.Unlock()
	if err := s.loadLeases(ctx); err != nil || f.off || f.isReady.Load() && !rebuild {
		return err
	}
	estimate := f.count.Load()
	if !f.isReady.Load() {
		estimate = s.estimateRecords()
	}
	capacity := max(f.keysMin, filterCapacity(estimate))
	next := f.newGeneration(capacity)
	s.mu.Lock()
	f.next = next
	before := f.records.Load()
	s.mu.Unlock()
	count, err := s.fillFilter(ctx, next)
	s.mu.Lock()
	defer s.mu.Unlock()
	f.next = nil
	if err != nil {
		return err
	}
	f.install(next, capacity, count, f.records.Load()-before)
	f.rebuilds.Add(1)
	if count > capacity { // already over capacity, so trigger another rebuild
		f.count.Store(capacity - 1)
		f.countKey()
		f.count.Store(count)
	}
	return nil
}

// filterCapacity returns how many keys to size a new filter for, given the number stored. Each
// rebuild reads every key, so a small filter gets room for 4 times as many. To save memory, a large
// one gets room for 1.6 times as many, which is 2 bytes per stored key.
func filterCapacity(keys int64) int64 {
	const small = 16 << 20 // keys; their filter takes 20 MiB
	return max(keys*8/5, min(keys*4, small))
}
