package warifu

import (
	"slices"
	"sync"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/leases"
	"github.com/warifu/warifu/sdk/go/internal/resend"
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
	// abandonDelayMax plus abandonTickMax, the longest pause of the queue, is less than the default
	// lease. A delayed claim is then released before it goes in doubt.
	abandonDelayMax = 20 * time.Second
	abandonTickMax  = 5 * time.Second
)

// abandonedAttempt is an attempt whose claim may be granted although no caller has the grant. The
// client generated its ID and will run no handler under it, so releasing it is always safe.
type abandonedAttempt struct {
	consumer, eventID, id string
	addedAt               time.Time

	// These are guarded by abandoner.mu.
	answeredAt time.Time // of the server's first answer
	dueAt      time.Time
	settleAt   time.Time // until when Close resends it
}

func (a *abandonedAttempt) key() leases.Key { return keyOf(a.consumer, a.eventID) }

// abandoner holds abandoned attempts until their claims can no longer be granted. It sends them in
// the background, before a redelivery is turned away, and on Close.
type abandoner struct {
	client    *Client
	queue     *resend.Queue[leases.Key, *abandonedAttempt]
	unsettled []*abandonedAttempt // what the next round of Close sends
	mu        sync.Mutex
}

func newAbandoner(c *Client) *abandoner {
	r := &abandoner{client: c}
	r.queue = resend.New[leases.Key, *abandonedAttempt](resend.Policy{SizeMax: abandonedMax, Send: r.round})
	return r
}

// abandon gives up an attempt. No handler may run under its ID afterwards.
func (r *abandoner) abandon(a *abandonedAttempt) {
	if len(a.consumer)+len(a.eventID) > abandonedKeyBytesMax {
		return
	}
	a.addedAt = time.Now()
	if !r.queue.Add(a.key(), a, 1) {
		r.client.log.Warn("warifu: too many abandoned attempts; an event may go in doubt; check 'warifu claims list'", "consumer", a.consumer)
	}
}

func (r *abandoner) find(e *Event) []*abandonedAttempt { return r.queue.Find(keyOf(e.Consumer, e.ID)) }

// filter returns the attempts that keep accepts. It calls keep with the lock held.
func (r *abandoner) filter(keep func(*abandonedAttempt) bool) []*abandonedAttempt {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.DeleteFunc(r.queue.All(), func(a *abandonedAttempt) bool { return !keep(a) })
}

// reschedule sets the next send after an answer. The delay grows fourfold.
func (r *abandoner) reschedule(a *abandonedAttempt, released bool, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if a.answeredAt.IsZero() {
		a.answeredAt = now
	}
	if released {
		a.settleAt = time.Time{}
	}
	a.dueAt = now.Add(min(max(3*now.Sub(a.answeredAt), abandonDelayMin), abandonDelayMax))
}

// expire removes the attempts that have reached their time limit, and returns how many of them the
// server never answered.
func (r *abandoner) expire(now time.Time) (unanswered int) {
	limit := claimDelayMax
	if r.queue.Len() > crowdedSize {
		limit = crowdedDelayMax
	}
	for _, a := range r.filter(func(a *abandonedAttempt) bool {
		if !a.answeredAt.IsZero() {
			return now.Sub(a.answeredAt) > limit
		}
		expired := now.Sub(a.addedAt) > abandonedAgeMax
		if expired {
			unanswered++
		}
		return expired
	}) {
		r.queue.Remove(a.key(), a)
	}
	return unanswered
}
