package consumer

import (
	"context"
	"fmt"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// A duplicate in the source can take over the expired lease before any worker has read the parked copy, and
// Warifu then refuses the copy's completion. Kafka makes such duplicates itself, because it rereads from the
// first unfinished record. A new worker therefore waits before such a run. Whoever has the copy shares its
// completion in a bookkeeping event meanwhile.

const (
	// sharedAgeMax keeps a shared completion from answering for a later record of the same ID.
	sharedAgeMax = time.Minute
	// The parking destination counts as read once no copy has arrived for parkedQuiet, or after parkedReadMax.
	parkedQuiet   = 500 * time.Millisecond
	parkedReadMax = 10 * time.Second
)

// parkedHeadStart returns the time that a new worker allows for the first parked copies to arrive.
func parkedHeadStart(s *Settings) time.Duration {
	if s.Order == OrderPerKey {
		return 8 * time.Second // Kafka must first rebalance the parking topic's group
	}
	return time.Second
}

// mayHaveUnreadCopies reports whether a copy from before the worker's start may be unread. Copies that are not due
// can hide it for up to ParkDelay.
func (l *loop) mayHaveUnreadCopies() bool {
	if l.replay != nil {
		return false
	}
	parked, late := l.subscribers[1].window, time.Since(l.parkedReadAt)
	return late < 0 || late < l.cfg.ParkDelay && !l.parkedRead.Load() && parked.hidesMessages()
}

// awaitParked fetches all parked copies, whether they are due or not.
func (l *loop) awaitParked(ctx context.Context) {
	parked := l.subscribers[1]
	parked.window.addReaders(1)
	defer parked.window.addReaders(-1)
	for end, seen := time.Now().Add(parkedReadMax), int64(-1); seen != parked.received.Load() && time.Now().Before(end); {
		seen = parked.received.Load()
		_ = backoff.Sleep(ctx, max(time.Until(l.parkedReadAt), parkedQuiet))
	}
	l.parkedRead.Store(true)
}

func (h *serviceHandler) shareCompletion(ctx context.Context, e warifu.Event, c *carriedCompletion) {
	e.ID = sharedCompletionID(e.ID)
	_, _, _ = exchange(ctx, h, e, fmt.Appendf(nil, "at=%d%s", time.Now().UnixMilli(), c.encode(true))) // at worst, the event runs again
}

// awaitCarried precedes a run under a grant that has taken over an expired lease.
func (a *attempt) awaitCarried(ctx context.Context, h *serviceHandler, e warifu.Event) {
	j := a.job
	if j == nil || !j.mayHaveUnreadCopies() || a.carried(&e) != nil {
		return
	}
	a.update(func() {
		<-j.handlers // the copies need slots too
		j.awaitParked(ctx)
		j.handlers <- struct{}{}
		e.ID = sharedCompletionID(e.ID)
		_, stored, _ := exchange(ctx, h, e, nil)
		var atMs int64
		if _, err := fmt.Sscanf(string(stored.Body), "at=%d", &atMs); err == nil && time.Since(time.UnixMilli(atMs)) < sharedAgeMax {
			a.shared = decodeCompletion(string(stored.Body))
		}
	})
}
