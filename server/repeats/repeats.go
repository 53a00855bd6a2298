// Package repeats remembers which events came again lately, how often, and how each of
// those claims was answered: what a record does not keep, since a write for each
// duplicate would cost more than the duplicate.
//
// It is memory of one server, of a fixed size. Of many events the ones that come most
// often stay, and each for an hour from the last time.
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
	// Kept is how long an event is remembered that does not come again.
	Kept = time.Hour
	// Events are so many at most.
	Events = sets * ways

	sets = 2048
	ways = 16
)

// Decisions is the number of decisions.
const Decisions = int(claim.AttemptEnded) + 1

// Repeat is an event that came again.
type Repeat struct {
	Key claim.Key
	// Counts are of claims by how they were answered.
	Counts [Decisions]int64
	// First and Last are when it came again.
	First, Last claim.Time
}

// Total is how often it came again.
func (r *Repeat) Total() (sum int64) {
	for _, n := range r.Counts {
		sum += n
	}
	return sum
}

// set is a few places. An event's hash says which set it is in.
type set struct {
	mu      sync.Mutex
	entries [ways]entry
}

type entry struct {
	hash uint64 // 0: nobody's
	Repeat
}

// Meter counts. It is safe for concurrent use.
type Meter struct {
	seed  maphash.Seed
	since claim.Time
	sets  [sets]set
}

// New returns a Meter that counts from now on.
func New(now claim.Time) *Meter { return &Meter{seed: maphash.MakeSeed(), since: now} }

// Since is when it began to count.
func (m *Meter) Since() claim.Time { return m.since }

func (m *Meter) locate(k *claim.Key) (*set, uint64) {
	h := maphash.Comparable(m.seed, *k) | 1
	return &m.sets[h>>32%sets], h
}

// Note counts a claim that was answered so, because the event had come before.
func (m *Meter) Note(k *claim.Key, d claim.Decision, now claim.Time) {
	s, h := m.locate(k)
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.find(h, k)
	if e == nil || now.Sub(e.Last) > Kept {
		if e == nil {
			e = s.victim(now)
		}
		// The strings of a request are parts of its message, which is not to stay.
		cloned := claim.Key{Tenant: k.Tenant, Consumer: strings.Clone(k.Consumer), EventID: strings.Clone(k.EventID)}
		*e = entry{hash: h, Repeat: Repeat{Key: cloned, First: now, Last: now}}
	}
	e.Counts[d]++
	e.Last = max(e.Last, now)
}

func (s *set) find(h uint64, k *claim.Key) *entry {
	for i := range s.entries {
		if e := &s.entries[i]; e.hash == h && e.Key == *k {
			return e
		}
	}
	return nil
}

// victim is the place that is missed least: a free one, one that is over, or that of the
// event which came again least often.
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

// Of returns what is known of an event; false: it did not come again lately, or others
// came more often.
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

// Top returns the events that came again most, most first, at most limit. wanted says
// which are looked for; it must not call the Meter.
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
