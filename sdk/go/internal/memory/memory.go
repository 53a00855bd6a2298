// Package memory remembers which keys were completed a short while ago, so that a
// client that can ask nobody still catches the duplicates that it saw itself.
//
// It remembers the newest keys that fit, in the order in which they came: a
// redelivery comes soon or never. Caches that keep what is read often do not fit,
// since nothing is read here until there is an outage.
package memory

import (
	"errors"
	"fmt"
	"reflect"
	"sync"
	"time"
)

// Key names an event of a consumer.
type Key struct{ Consumer, EventID string }

// Found is what a Memory knows of an event.
type Found uint8

// The answers of Get.
const (
	Miss     Found = iota // nothing
	Match                 // it was completed
	Mismatch              // its ID was completed with other content
)

// What an entry costs, in bytes, besides its own struct and what that refers to.
const (
	// slotBytes is the entry's part of a map that just grew: a key, a pointer and
	// a control byte over the 7/16 that are then in use, some tables before others.
	slotBytes = 104
	// digestBytes is a digest's part of a slice, its text aside.
	digestBytes = 32
	// roundBytes is what allocations are rounded up by, at most, for short texts.
	roundBytes = 16
	// sweptMax is how many expired entries one Put takes out at most.
	sweptMax = 8
)

// Cache keeps a T for each key that was completed. It is safe for concurrent use,
// and starts no goroutines.
type Cache[T any] struct {
	bytesMax   int64
	entryBytes int64 // what every entry costs
	clock      func() time.Time
	start      time.Time

	mu struct {
		sync.Mutex
		entries     map[Key]*entry[T]
		first, last *entry[T] // in the order in which they came
		bytes       int64
	}
}

// entry does not change after it was added, but for next.
type entry[T any] struct {
	key     Key
	digests []digest
	value   T
	expires time.Duration // since start
	bytes   int64
	next    *entry[T]
}

// New returns an empty Memory of at most bytesMax bytes, where 0 remembers nothing.
// The clock has to carry the monotonic clock.
func New[T any](bytesMax int64, clock func() time.Time) (*Cache[T], error) {
	var errs []error
	if bytesMax < 0 {
		errs = append(errs, fmt.Errorf("memory: size must not be negative, got %d bytes", bytesMax))
	}
	if clock == nil {
		errs = append(errs, errors.New("memory: a clock is required"))
	}
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	own := int64(reflect.TypeFor[entry[T]]().Size()) //nolint:gosec // the size of a struct fits
	m := &Cache[T]{bytesMax: bytesMax, entryBytes: own + slotBytes + roundBytes, clock: clock, start: clock()}
	m.mu.entries = map[Key]*entry[T]{}
	return m, nil
}

// Put remembers for ttl that k was completed with content of these digests. A key
// that is remembered stays as it is, since a completed one never changes. Key and
// digests are copied; what v refers to is not, and size is how many bytes that is.
func (m *Cache[T]) Put(k Key, digests []Digest, v T, size int, ttl time.Duration) {
	bytes := m.entryBytes + textBytes(k, digests) + int64(len(digests))*digestBytes + int64(max(size, 0))
	if ttl <= 0 || bytes > m.bytesMax {
		return
	}
	now := m.now()
	m.mu.Lock()
	defer m.mu.Unlock()
	if e := m.mu.entries[k]; e != nil && now < e.expires {
		return
	}
	m.sweep(now)
	for m.mu.bytes+bytes > m.bytesMax {
		m.pop()
	}
	e := &entry[T]{value: v, expires: now + ttl, bytes: bytes}
	e.key, e.digests = copyKey(k, digests)
	m.push(e)
}

// Get returns what is known of the event k with content of these digests: None,
// Same or Other with its T. acceptNoCommonScheme is the consumer's
// policy for digests that have no scheme in common with the ones remembered.
func (m *Cache[T]) Get(k Key, digests []Digest, acceptNoCommonScheme bool) (v T, f Found) {
	now := m.now()
	m.mu.Lock()
	e := m.mu.entries[k]
	m.mu.Unlock()
	switch {
	case e == nil || now >= e.expires:
		return v, Miss
	case !agree(e.digests, digests, acceptNoCommonScheme):
		return e.value, Mismatch
	}
	return e.value, Match
}

// sweep takes out what is expired from the front. What is behind an entry that
// lives longer waits for that, or for its room to be needed.
func (m *Cache[T]) sweep(now time.Duration) {
	for range sweptMax {
		if m.mu.first == nil || now < m.mu.first.expires {
			return
		}
		m.pop()
	}
}

// push adds an entry at the end. One of the same key that is expired stays in its
// place, and counts, until its turn comes.
func (m *Cache[T]) push(e *entry[T]) {
	if m.mu.last == nil {
		m.mu.first = e
	} else {
		m.mu.last.next = e
	}
	m.mu.last = e
	m.mu.entries[e.key] = e
	m.mu.bytes += e.bytes
}

// pop takes out the entry at the front.
func (m *Cache[T]) pop() {
	e := m.mu.first
	if m.mu.first = e.next; m.mu.first == nil {
		m.mu.last = nil
	}
	m.mu.bytes -= e.bytes
	if m.mu.entries[e.key] == e {
		delete(m.mu.entries, e.key)
	}
}

// now is the time since the memory was made.
func (m *Cache[T]) now() time.Duration { return m.clock().Sub(m.start) }
