// Package repeats tracks one server's most frequently redelivered events. Claim records do not
// count duplicates, because that would turn each duplicate from a read into a write.
//
// The counts are kept in a fixed-size, set-associative cache that evicts the least repeated event.
package repeats

import (
	"cmp"
	"hash/maphash"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

const (
	// Kept is how long an event is retained after its latest repeat.
	Kept = time.Hour
	// Events is the capacity of the cache.
	Events = sets * ways

	sets = 2048
	ways = 16
)

// Decisions is the number of claim.Decision values that are counted: all but claim.Deferred.
const Decisions = int(claim.AttemptEnded) + 1

// Repeat holds the redelivery counts of one event.
type Repeat struct {
	Key claim.Key
	// Counts is indexed by claim.Decision.
	Counts [Decisions]int64
	// First and Last are the times of the earliest and latest repeat.
	First, Last claim.Time
}

// Total returns the number of repeats.
func (r *Repeat) Total() (sum int64) {
	for _, n := range r.Counts {
		sum += n
	}
	return sum
}

// set is one bucket of the cache, selected by the hash of the key.
type set struct {
	mu      sync.Mutex
	entries [ways]entry
}

type entry struct {
	hash uint64 // 0 marks an empty entry
	Repeat
}

// Meter counts repeats by event. It is safe for concurrent use.
type Meter struct {
	seed  maphash.Seed
	since claim.Time
	sets  [sets]set
}

// New returns a Meter that counts from now on.
func New(now claim.Time) *Meter { return &Meter{seed: maphash.MakeSeed(), since: now} }

// Since returns the time at which counting started.
func (m *Meter) Since() claim.Time { return m.since }

func (m *Meter) locate(k *claim.Key) (*set, uint64) {
	h := maphash.Comparable(m.seed, *k) | 1
	return &m.sets[h>>32%sets], h
}

// Note counts a repeated claim that got decision d.
func (m *Meter) Note(k *claim.Key, d claim.Decision, now claim.Time) {
	s, h := m.locate(k)
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.find(h, k)
	if e == nil || now.Sub(e.Last) > Kept {
		if e == nil {
			e = s.victim(now)
		}
		// Clone the strings, which would otherwise keep the whole request body in memory.
		cloned := claim.Key{Tenant: k.Tenant, Consumer: strings.Clone(k.Consumer), EventID: strings.Clone(k.EventID)}
		*e = entry{hash: h, Repeat: Repeat{Key: cloned, First: now, Last: now}}
	}
	e.Counts[d]++
	e.Last = max(e.Last, now)
}

// Erase drops an event's counts, unless it was repeated after the given time.
func (m *Meter) Erase(k *claim.Key, until claim.Time) {
	s, h := m.locate(k)
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.find(h, k); e != nil && e.Last <= until {
		*e = entry{}
	}
}

func (s *set) find(h uint64, k *claim.Key) *entry {
	for i := range s.entries {
		if e := &s.entries[i]; e.hash == h && e.Key == *k {
			return e
		}
	}
	return nil
}

// victim returns the entry to replace: an empty or expired one, or else the least repeated.
func (s *set) victim(now claim.Time) *entry {
	best := &s.entries[0]
	for i := range s.entries {
		e := &s.entries[i]
		if e.hash == 0 || now.Sub(e.Last) > Kept {
			return e
		}
		if c := cmp.Compare(e.Total(), best.Total()); c < 0 || c == 0 && e.Last < best.Last {
			best = e
		}
	}
	return best
}

// Of returns an event's counts, or false if it has no recent repeats or was evicted.
func (m *Meter) Of(k *claim.Key, now claim.Time) (Repeat, bool) {
	s, h := m.locate(k)
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.find(h, k)
	if e == nil || now.Sub(e.Last) > Kept {
		return Repeat{}, false
	}
	return e.Repeat, true
}

// Top returns the most repeated events that pass the filter function, in descending order and up to
// the limit. The filter runs under a lock, so it must not call the Meter.
func (m *Meter) Top(limit int, now claim.Time, include func(*claim.Key) bool) (top []Repeat) {
	for i := range m.sets {
		top = m.sets[i].collect(top, now, include)
		if len(top) >= 4*limit {
			top = topN(top, limit)
		}
	}
	return topN(top, limit)
}

func (s *set) collect(to []Repeat, now claim.Time, include func(*claim.Key) bool) []Repeat {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range s.entries {
		if e := &s.entries[i]; e.hash != 0 && now.Sub(e.Last) <= Kept && include(&e.Key) {
			to = append(to, e.Repeat)
		}
	}
	return to
}

func topN(all []Repeat, limit int) []Repeat {
	slices.SortFunc(all, func(a, b Repeat) int {
		return cmp.Or(cmp.Compare(b.Total(), a.Total()), cmp.Compare(b.Last, a.Last), strings.Compare(a.Key.Consumer, b.Key.Consumer), strings.Compare(a.Key.EventID, b.Key.EventID))
	})
	return all[:min(limit, len(all))]
}
