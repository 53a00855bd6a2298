// Package bloom is a store decorator that uses a Bloom filter to choose between inserting first and
// reading first. The filter holds the recently claimed keys in bounded memory, whatever the size of
// the store. A key that it has seen is probably a duplicate, and a read is cheaper than a
// conflicting insert. Where that pays, such keys are read first and inserted only if absent.
//
// The filter never decides a claim, because each false positive would then lose a message. The
// store enforces uniqueness on both paths, so a wrong guess costs at most a round trip. It is
// therefore safe with any number of servers, although none sees the others' writes.
package bloom

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/warifu/warifu/internal/txgroup"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Filter guesses which keys are stored. Both methods are called concurrently.
type Filter interface {
	// MaybeHas returns false if the filter has not seen k.
	MaybeHas(k claim.Key) bool
	// Add records that k is stored.
	Add(k claim.Key)
}

// Defaults of Config.
const (
	CapacityDefault       = 1 << 20
	FalsePositivesDefault = 0.01
	MemoryDefault         = 64 << 20
)

// Config configures a Store. Zero values select the defaults.
type Config struct {
	Store storage.Store // required

	// Capacity is the size of the first generation in keys. Each later one is twice as large, up to
	// MemoryMaxBytes.
	Capacity int
	// FalsePositives is the target false-positive rate, strictly between 0 and 1.
	FalsePositives float64
	// MemoryMaxBytes bounds the filter's memory. The filter consists of two Bloom filters
	// (generations), which get half each. When the newer one is full, an empty one replaces the
	// older.
	MemoryMaxBytes int64
	// TenantShareMax is the fraction of the capacity, in (0, 1], that one tenant may use. Its
	// further keys are not added, so it cannot saturate the filter. Default: 1.
	TenantShareMax float64

	// Filter, if set, replaces the built-in filter. Every key that it may have is read first.
	Filter Filter
}

func (c Config) withDefaults() (Config, error) {
	c.Capacity = cmp.Or(c.Capacity, CapacityDefault)
	c.FalsePositives = cmp.Or(c.FalsePositives, FalsePositivesDefault)
	c.MemoryMaxBytes = cmp.Or(c.MemoryMaxBytes, MemoryDefault)
	c.TenantShareMax = cmp.Or(c.TenantShareMax, 1)
	var errs []error
	check := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf("bloom: "+format, args...))
		}
	}
	check(c.Store != nil, "Store is required")
	check(c.Capacity > 0, "Capacity %d is not positive", c.Capacity)
	check(c.FalsePositives > 0 && c.FalsePositives < 1, "FalsePositives %v is not between 0 and 1", c.FalsePositives)
	check(c.MemoryMaxBytes >= memoryMin, "MemoryMaxBytes %d is below %d", c.MemoryMaxBytes, memoryMin)
	check(c.TenantShareMax > 0 && c.TenantShareMax <= 1, "TenantShareMax %v must be above 0 and at most 1", c.TenantShareMax)
	return c, errors.Join(errs...)
}

// Store overrides InsertOrGet of the wrapped store. It is safe for concurrent use.
type Store struct {
	storage.Store
	filter   Filter    // Config.Filter
	builtin  *rotating // nil if Config.Filter is set
	accuracy accuracy  // of builtin

	skipped, passed, falsePositives atomic.Int64
}

var _ storage.Store = (*Store)(nil)

// New returns a decorator of c.Store.
func New(c Config) (*Store, error) {
	c, err := c.withDefaults()
	if err != nil {
		return nil, err
	}
	s := &Store{Store: c.Store, filter: c.Filter}
	if c.Filter == nil {
		s.builtin = newRotating(c)
	}
	return s, nil
}

// InsertOrGet implements storage.Store. If one of several store calls fails, only its items fail,
// because the other items may have been stored.
func (s *Store) InsertOrGet(ctx context.Context, reqs []claim.Request) ([]storage.Found, error) {
	maybe := s.probableDuplicates(reqs)
	s.skipped.Add(int64(len(reqs) - len(maybe)))
	switch {
	case len(maybe) == 0:
		return s.insertAll(ctx, reqs)
	case s.builtin == nil:
		return s.readFirst(ctx, reqs, maybe)
	case !readPays(len(maybe), len(reqs)):
		return s.insertAll(ctx, reqs)
	case s.accuracy.trusted():
		return s.readFirst(ctx, reqs, maybe)
	}
	found, err := s.insertAll(ctx, reqs)
	if err == nil { // an insert also shows whether a read would have found the records
		s.accuracy.record(!slices.ContainsFunc(maybe, func(i int) bool {
			return found[i].Record.State == claim.Absent || found[i].Record.AttemptID == reqs[i].Attempt
		}))
	}
	return found, err
}

// probableDuplicates returns the indexes of the requests whose keys the filter may have seen.
func (s *Store) probableDuplicates(reqs []claim.Request) (maybe []int) {
	if s.builtin != nil {
		return s.builtin.testAndAdd(reqs)
	}
	for i := range reqs {
		if s.filter.MaybeHas(reqs[i].Key) {
			maybe = append(maybe, i)
		}
	}
	return maybe
}

// readFirst reads the requests at the given indexes while it inserts the others. It then inserts
// the false positives.
func (s *Store) readFirst(ctx context.Context, reqs []claim.Request, maybe []int) ([]storage.Found, error) {
	if err := storage.CheckBatch(len(reqs), func(i int) claim.Key { return reqs[i].Key }); err != nil {
		return nil, err
	}
	s.passed.Add(int64(len(maybe)))
	out := make([]storage.Found, len(reqs))
	var absent []int
	var err error
	if len(maybe) == len(reqs) {
		if absent, err = s.read(ctx, reqs, maybe, out); err != nil {
			return nil, err
		}
	} else {
		var reading sync.WaitGroup
		inserter := txgroup.FromContext(ctx)
		reader := inserter.Add() // if the insert shares a transaction, so does the read
		reading.Go(func() {
			defer reader.Leave()
			if absent, err = s.read(txgroup.NewContext(ctx, reader), reqs, maybe, out); err != nil {
				fail(out, maybe, err)
			}
		})
		s.insertSome(ctx, reqs, complement(maybe, len(reqs)), out)
		inserter.Leave()
		reading.Wait()
	}
	if len(absent) > 0 {
		s.insertSome(ctx, reqs, absent, out)
	}
	return out, nil
}

// complement returns the indexes below n that are not in the sorted list.
func complement(indexes []int, n int) []int {
	rest := make([]int, 0, n-len(indexes))
	for i := range n {
		if len(indexes) > 0 && indexes[0] == i {
			indexes = indexes[1:]
		} else {
			rest = append(rest, i)
		}
	}
	return rest
}

// read fetches the records for the requests at the given indexes, and stores them at the same
// indexes of the output slice. It returns the indexes of the keys that have no record.
func (s *Store) read(ctx context.Context, reqs []claim.Request, indexes []int, out []storage.Found) (absent []int, err error) {
	keys := make([]claim.Key, len(indexes))
	for j, i := range indexes {
		keys[j] = reqs[i].Key
	}
	found, err := s.Store.Get(ctx, keys)
	if err != nil {
		return nil, err
	}
	for j, i := range indexes {
		if found[j].Err == nil && found[j].Record.State == claim.Absent {
			absent = append(absent, i)
			continue
		}
		out[i] = found[j]
	}
	s.falsePositives.Add(int64(len(absent)))
	s.accuracy.record(len(absent) == 0)
	return absent, nil
}

func (s *Store) insertSome(ctx context.Context, reqs []claim.Request, indexes []int, out []storage.Found) {
	send := make([]claim.Request, len(indexes))
	for j, i := range indexes {
		send[j] = reqs[i]
	}
	found, err := s.insertAll(ctx, send)
	if err != nil {
		fail(out, indexes, err)
		return
	}
	for j, i := range indexes {
		out[i] = found[j]
	}
}

// insertAll inserts reqs, and tells Config.Filter which keys are stored.
func (s *Store) insertAll(ctx context.Context, reqs []claim.Request) ([]storage.Found, error) {
	found, err := s.Store.InsertOrGet(ctx, reqs)
	if err != nil || s.filter == nil {
		return found, err
	}
	for i := range found {
		if found[i].Err == nil && found[i].Record.State != claim.Absent {
			s.filter.Add(reqs[i].Key)
		}
	}
	return found, nil
}

func fail(out []storage.Found, indexes []int, err error) {
	for _, i := range indexes {
		out[i] = storage.Found{Err: err}
	}
}

// FilterStats describes this filter, not one inside the wrapped store. With Config.Filter, only the
// counters are set.
func (s *Store) FilterStats() storage.FilterStats {
	var stats storage.FilterStats
	if s.builtin != nil {
		stats = s.builtin.stats()
	}
	stats.Skipped, stats.Passed = s.skipped.Load(), s.passed.Load()
	stats.FalsePositives = s.falsePositives.Load()
	return stats
}
