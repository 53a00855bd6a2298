// Package leases tracks which attempt holds each event, and until when. During an outage, the
// client uses it to keep two deliveries of one event from running concurrently.
package leases

import (
	"errors"
	"hash/maphash"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/eventcache"
)

// KeysMax is a Table's capacity. Keys are spread over fixed-size shards, so Add can fail slightly
// before that.
const KeysMax = shards * shardKeysMax

const (
	shards       = 32
	shardKeysMax = 2048
	// sweepEvery is the minimum interval between scans of a full shard for expired leases.
	sweepEvery = time.Second
)

// Key names an event of a consumer.
type Key = eventcache.Key

// Table maps events to leases. It is safe for concurrent use and starts no goroutines.
type Table struct {
	clock  func() time.Time
	seed   maphash.Seed
	full   atomic.Int64
	shards [shards]shard
}

type shard struct {
	mu struct {
		sync.Mutex
		keys  map[Key]lease
		swept time.Time // time of the last scan for expired leases
	}
}

// lease is an attempt's hold on an event. A zero time means that it never expires.
type lease struct {
	attempt string
	until   time.Time
}

func (l lease) expired(now time.Time) bool { return !l.until.IsZero() && !now.Before(l.until) }

// New returns an empty Table that uses clock for lease expiry.
func New(clock func() time.Time) (*Table, error) {
	if clock == nil {
		return nil, errors.New("leases: a clock is required")
	}
	return &Table{clock: clock, seed: maphash.MakeSeed()}, nil
}

// Add creates or updates an attempt's lease on k. With a zero expiry time, the lease lasts until
// Drop. The strings are not copied. Add returns false if another attempt holds k or the table is
// full.
func (t *Table) Add(k Key, attempt string, until time.Time) bool {
	now := t.clock()
	s := t.shard(k)
	s.mu.Lock()
	defer s.mu.Unlock()
	l, known := s.mu.keys[k]
	switch {
	case known && l.attempt != attempt && !l.expired(now):
		return false
	case !known && !s.ensureCapacity(now):
		t.full.Add(1)
		return false
	}
	if s.mu.keys == nil {
		s.mu.keys = map[Key]lease{}
	}
	s.mu.keys[k] = lease{attempt, until}
	return true
}

// ensureCapacity reports whether another key fits, deleting expired leases if necessary.
func (s *shard) ensureCapacity(now time.Time) bool {
	if len(s.mu.keys) < shardKeysMax {
		return true
	}
	if now.Sub(s.mu.swept) < sweepEvery {
		return false
	}
	s.mu.swept = now
	maps.DeleteFunc(s.mu.keys, func(_ Key, l lease) bool { return l.expired(now) })
	return len(s.mu.keys) < shardKeysMax
}

// Drop removes attempt's lease on k, if there is one.
func (t *Table) Drop(k Key, attempt string) {
	s := t.shard(k)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.keys[k].attempt == attempt {
		delete(s.mu.keys, k)
	}
}

// Held returns the attempt that holds k, if any, and the time left, which is 0 for no expiry.
func (t *Table) Held(k Key, now time.Time) (attempt string, left time.Duration, ok bool) {
	s := t.shard(k)
	s.mu.Lock()
	l, known := s.mu.keys[k]
	s.mu.Unlock()
	if !known || l.expired(now) {
		return "", 0, false
	}
	if !l.until.IsZero() {
		left = l.until.Sub(now)
	}
	return l.attempt, left, true
}

// Untracked returns how many Add calls failed because the table was full.
func (t *Table) Untracked() int64 { return t.full.Load() }

func (t *Table) shard(k Key) *shard {
	return &t.shards[maphash.String(t.seed, k.EventID)%shards]
}
