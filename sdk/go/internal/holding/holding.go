// Package holding knows which keys this client itself holds, so that a second
// delivery of one is not run beside the first while nobody else can be asked.
package holding

import (
	"errors"
	"hash/maphash"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/memory"
)

// KeysMax is how many keys a Table holds at most. One shard may be full a little
// before the others, so it may be full at some percent less.
const KeysMax = shards * shardKeysMax

const (
	shards       = 32
	shardKeysMax = 2048
	// sweepEvery is the least time between two sweeps of a shard that is full: one
	// looks at all of its keys.
	sweepEvery = time.Second
)

// Key names an event of a consumer.
type Key = memory.Key

// Table holds keys. It is safe for concurrent use, and starts no goroutines.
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
		swept time.Time // when it was last swept because it was full
	}
}

// lease is an attempt's, until a time; the zero time has no end.
type lease struct {
	attempt string
	until   time.Time
}

func (h lease) expired(now time.Time) bool { return !h.until.IsZero() && !now.Before(h.until) }

// New returns an empty Table; clock tells the time by which holds lapse.
func New(clock func() time.Time) (*Table, error) {
	if clock == nil {
		return nil, errors.New("holding: a clock is required")
	}
	return &Table{clock: clock, seed: maphash.MakeSeed()}, nil
}

// Add notes that attempt holds k until a time, or until Drop where that is zero. An
// attempt that holds k already holds it until then instead. It keeps the strings as
// they are, which a grant does too.
//
// False: another attempt holds k, which Held then tells, or there is no room and
// the key is not tracked.
func (t *Table) Add(k Key, attempt string, until time.Time) bool {
	now := t.clock()
	s := t.shard(k)
	s.mu.Lock()
	defer s.mu.Unlock()
	h, known := s.mu.keys[k]
	switch {
	case known && h.attempt != attempt && !h.expired(now):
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

// ensureCapacity makes room for one more key where it can, by dropping what lapsed.
func (s *shard) ensureCapacity(now time.Time) bool {
	if len(s.mu.keys) < shardKeysMax {
		return true
	}
	if now.Sub(s.mu.swept) < sweepEvery {
		return false
	}
	s.mu.swept = now
	for k, h := range s.mu.keys {
		if h.expired(now) {
			delete(s.mu.keys, k)
		}
	}
	return len(s.mu.keys) < shardKeysMax
}

// Drop ends the hold of attempt on k, if there is one.
func (t *Table) Drop(k Key, attempt string) {
	s := t.shard(k)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.keys[k].attempt == attempt {
		delete(s.mu.keys, k)
	}
}

// Held returns the attempt that holds k, and for how much longer: 0 where that is
// until it is dropped. Not ok: none does.
func (t *Table) Held(k Key, now time.Time) (attempt string, left time.Duration, ok bool) {
	s := t.shard(k)
	s.mu.Lock()
	h, known := s.mu.keys[k]
	s.mu.Unlock()
	if !known || h.expired(now) {
		return "", 0, false
	}
	if !h.until.IsZero() {
		left = h.until.Sub(now)
	}
	return h.attempt, left, true
}

// Untracked is how many keys were not tracked for want of room so far.
func (t *Table) Untracked() int64 { return t.full.Load() }

func (t *Table) shard(k Key) *shard {
	return &t.shards[maphash.String(t.seed, k.EventID)%shards]
}
