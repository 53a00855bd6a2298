package warifu

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/leases"
)

const (
	abandonedMax         = 1 << 16
	abandonedKeyBytesMax = 1024 // consumer plus event ID; the server rejects longer ones
	abandonedAgeMax      = 24 * time.Hour
	// claimDelayMax is how long a claim is assumed to stay in flight, for example in a frozen server.
	// The store's sweep grace period rests on the same bound.
	claimDelayMax = time.Hour
	// crowdedDelayMax replaces it above crowdedSize attempts. That leaves room for new attempts, and
	// limits the requests of a client whose callers often cancel.
	crowdedDelayMax = time.Minute
	crowdedSize     = 4096

	abandonDelayMin = 100 * time.Millisecond
	// abandonDelayMax plus abandonTickMax, the longest pause of the loop, is less than the default
	// lease. A delayed claim is then released before it goes in doubt.
	abandonDelayMax = 20 * time.Second
	abandonTickMax  = 5 * time.Second
)

// abandonedAttempt is an attempt whose claim may be granted although no caller has the grant. The
// client generated its ID and will run no handler under it, so releasing it is always safe.
type abandonedAttempt struct {
	consumer, eventID, id string
	addedAt               time.Time
	// fallback, if set, tries to release the attempt on a server that cannot abandon it. It must
	// not block.
	fallback func()
	// triedByFence keeps Client.releaseByFence from trying the attempt again.
	triedByFence atomic.Bool

	// These are guarded by the table's lock.
	answeredAt time.Time // of the server's first answer
	dueAt      time.Time
	settleAt   time.Time // until when Close resends it
}

func (a *abandonedAttempt) key() leases.Key { return keyOf(a.consumer, a.eventID) }

// abandonedTable holds abandoned attempts until their claims can no longer be granted.
type abandonedTable struct {
	size atomic.Int64 // lets claims skip the lock while the table is empty
	mu   struct {
		sync.Mutex
		events map[leases.Key][]*abandonedAttempt // oldest first
	}
}

// add reports false if the table is full.
func (t *abandonedTable) add(a *abandonedAttempt) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.size.Load() >= abandonedMax {
		return false
	}
	if t.mu.events == nil {
		t.mu.events = map[leases.Key][]*abandonedAttempt{}
	}
	t.mu.events[a.key()] = append(t.mu.events[a.key()], a)
	t.size.Add(1)
	return true
}

func (t *abandonedTable) find(e *Event) []*abandonedAttempt {
	if t.size.Load() == 0 {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.mu.events[keyOf(e.Consumer, e.ID)])
}

// filter returns the attempts that keep accepts. It calls keep with the lock held.
func (t *abandonedTable) filter(keep func(*abandonedAttempt) bool) (kept []*abandonedAttempt) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, attempts := range t.mu.events {
		for _, a := range attempts {
			if keep(a) {
				kept = append(kept, a)
			}
		}
	}
	return kept
}

func (t *abandonedTable) remove(a *abandonedAttempt) {
	t.mu.Lock()
	defer t.mu.Unlock()
	attempts := t.mu.events[a.key()]
	i := slices.Index(attempts, a)
	if i < 0 {
		return
	}
	t.size.Add(-1)
	if t.mu.events[a.key()] = slices.Delete(attempts, i, i+1); len(attempts) == 1 {
		delete(t.mu.events, a.key())
	}
}

// reschedule sets the next send after an answer, and reports whether it was the first answer. The
// delay grows fourfold.
func (t *abandonedTable) reschedule(a *abandonedAttempt, released bool, now time.Time) (first bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if first = a.answeredAt.IsZero(); first {
		a.answeredAt = now
	}
	if released {
		a.settleAt = time.Time{}
	}
	a.dueAt = now.Add(min(max(3*now.Sub(a.answeredAt), abandonDelayMin), abandonDelayMax))
	return first
}

// expire removes the attempts that have reached their time limit, and returns how many of them the
// server never answered.
func (t *abandonedTable) expire(now time.Time) (unanswered int) {
	limit := claimDelayMax
	if t.size.Load() > crowdedSize {
		limit = crowdedDelayMax
	}
	for _, a := range t.filter(func(a *abandonedAttempt) bool {
		if !a.answeredAt.IsZero() {
			return now.Sub(a.answeredAt) > limit
		}
		expired := now.Sub(a.addedAt) > abandonedAgeMax
		if expired {
			unanswered++
		}
		return expired
	}) {
		t.remove(a)
	}
	return unanswered
}
