// Package bloom is a store decorator that uses a Bloom filter to choose between inserting first and
// reading first. A key that the filter has not seen is inserted. Any other key is probably a
// duplicate, so it is read first and inserted only if absent. In a distributed store, a read is
// cheaper than a conflicting insert.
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
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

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
	RetryAfterDefault     = 10 * time.Second
)

// Config configures a Store. Zero values select the defaults.
type Config struct {
	Store storage.Store // required

	// Capacity is the initial size in keys. The filter grows with the store, up to MemoryMaxBytes.
	Capacity int
	// FalsePositives is the target false-positive rate, strictly between 0 and 1.
	FalsePositives float64
	// MemoryMaxBytes bounds the filter's memory. The filter consists of two Bloom filters
	// (generations), which get half each. When the newer one is full, an empty one replaces the
	// older. If the stored keys do not fit in one generation, the filter is bypassed.
	MemoryMaxBytes int64
	// TenantShareMax is the fraction of the capacity, in (0, 1], that one tenant may use. Its
	// further keys are not added, so it cannot saturate the filter. Default: 1.
	TenantShareMax float64
	// RetryAfter is the delay after a failure of the store scan that first fills the filter. It
	// doubles with each failure, up to an hour.
	RetryAfter time.Duration

	// Filter, if set, replaces the built-in filter, and the store is not scanned.
	Filter Filter
	Logger *slog.Logger // nil: no log
}

func (c Config) withDefaults() (Config, error) {
	c.Capacity = cmp.Or(c.Capacity, CapacityDefault)
	c.FalsePositives = cmp.Or(c.FalsePositives, FalsePositivesDefault)
	c.MemoryMaxBytes = cmp.Or(c.MemoryMaxBytes, MemoryDefault)
	c.TenantShareMax = cmp.Or(c.TenantShareMax, 1)
	c.RetryAfter = cmp.Or(c.RetryAfter, RetryAfterDefault)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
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
	check(c.RetryAfter > 0, "RetryAfter %v is not positive", c.RetryAfter)
	return c, errors.Join(errs...)
}

// Store overrides InsertOrGet of the wrapped store. It is safe for concurrent use.
type Store struct {
	storage.Store
	filter  Filter
	builtin *rotating // nil if Config.Filter is set

	skipped, passed, falsePositives atomic.Int64
}

var _ storage.Store = (*Store)(nil)

// New returns a decorator of c.Store. The filter is bypassed until Run starts.
func New(c Config) (*Store, error) {
	c, err := c.withDefaults()
	if err != nil {
		return nil, err
	}
	s := &Store{Store: c.Store, filter: c.Filter}
	if c.Filter == nil {
		s.builtin = newRotating(c)
		s.filter = s.builtin
	}
	return s, nil
}

// Run fills the filter from a rate-limited scan of the store, and then replaces generations as they
// fill up. While the stored keys do not fit in its memory, the filter is bypassed. Run returns when
// ctx ends.
func (s *Store) Run(ctx context.Context) error {
	if s.builtin == nil {
		<-ctx.Done()
		return ctx.Err()
	}
	return s.builtin.run(ctx)
}

// InsertOrGet implements storage.Store. It concurrently inserts unseen keys and reads the others,
// and then inserts the false positives. If one of several store calls fails, only its items fail,
// because the other items may have been stored.
func (s *Store) InsertOrGet(ctx context.Context, reqs []claim.Request) ([]storage.Found, error) {
	if s.builtin != nil && s.builtin.bypassed() {
		return s.Store.InsertOrGet(ctx, reqs)
	}
	if err := storage.CheckBatch(len(reqs), func(i int) claim.Key { return reqs[i].Key }); err != nil {
		return nil, err
	}
	unseen, maybe := s.partition(reqs)
	if len(maybe) == 0 {
		return s.insertAll(ctx, reqs)
	}
	out := make([]storage.Found, len(reqs))
	var reading sync.WaitGroup
	var absent []int
	var err error
	inserter := txgroup.FromContext(ctx)
	reader := inserter.Add() // if the insert shares a transaction, so does the read
	reading.Go(func() {
		defer reader.Leave()
		absent, err = s.read(txgroup.NewContext(ctx, reader), reqs, maybe, out)
	})
	if len(unseen) > 0 {
		s.insertSome(ctx, reqs, unseen, out)
	}
	inserter.Leave()
	reading.Wait()
	switch {
	case err != nil && len(unseen) == 0:
		return nil, err
	case err != nil:
		fail(out, maybe, err)
	case len(absent) > 0:
		s.insertSome(ctx, reqs, absent, out)
	}
	return out, nil
}

// partition splits the requests' indexes by whether the filter may have seen their keys.
func (s *Store) partition(reqs []claim.Request) (unseen, maybe []int) {
	for i := range reqs {
		if s.filter.MaybeHas(reqs[i].Key) {
			maybe = append(maybe, i)
		} else {
			unseen = append(unseen, i)
		}
	}
	s.skipped.Add(int64(len(unseen)))
	s.passed.Add(int64(len(maybe)))
	return unseen, maybe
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

// insertAll inserts reqs and only then adds their keys to the filter. In the opposite order, a new
// filter could be built from a scan of the store between the two steps. It would lack these keys,
// because they were added to the old filter and were not yet in the store.
func (s *Store) insertAll(ctx context.Context, reqs []claim.Request) ([]storage.Found, error) {
	found, err := s.Store.InsertOrGet(ctx, reqs)
	if err != nil {
		return nil, err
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
// counters are set. A bypassed filter reports that it is not ready and uses no memory.
func (s *Store) FilterStats() storage.FilterStats {
	var stats storage.FilterStats
	if s.builtin != nil {
		stats = s.builtin.stats()
	}
	stats.Skipped, stats.Passed = s.skipped.Load(), s.passed.Load()
	stats.FalsePositives = s.falsePositives.Load()
	return stats
}
