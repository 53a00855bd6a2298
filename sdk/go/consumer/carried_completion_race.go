package consumer

import (
	"context"
	"fmt"
	"time"

	"github.com/warifu/warifu/internal/backoff"
	warifu "github.com/warifu/warifu/sdk/go"
)

// A duplicate in the source can take over the expired lease before any worker has read the parked copy, and
// Warifu then refuses the copy's completion. Kafka makes such duplicates itself, because it rereads from the
// first unfinished record. A new worker therefore waits before such a run. Whoever has the copy shares its
// completion in a bookkeeping event meanwhile.

// sharedAgeMax keeps a shared completion from answering for a later record of the same ID.
const sharedAgeMax = time.Minute

// parkedHeadStart returns the time that a new worker allows for the first parked copies to arrive.
func parkedHeadStart(s *Settings) time.Duration {
	if s.Order == OrderPerKey {
		return 8 * time.Second // Kafka must first rebalance the parking topic's group
	}
	return time.Second
}

func (h *serviceHandler) shareCompletion(ctx context.Context, e warifu.Event, c *carriedCompletion) {
	e.ID = sharedCompletionID(e.ID)
	_, _, _ = exchange(ctx, h, e, fmt.Appendf(nil, "at=%d%s", time.Now().UnixMilli(), c.encode(true))) // at worst, the event runs again
}

// awaitCarried precedes a run under a grant that has taken over an expired lease.
func (a *attempt) awaitCarried(ctx context.Context, h *serviceHandler, e warifu.Event) {
	j := a.job
	if j == nil || time.Now().After(j.parkedReadAt) || a.carried(&e) != nil {
		return
	}
	a.update(func() {
		<-j.handlers // the copies need slots too
		_ = backoff.Sleep(ctx, time.Until(j.parkedReadAt))
		j.handlers <- struct{}{}
		e.ID = sharedCompletionID(e.ID)
		_, stored, _ := exchange(ctx, h, e, nil)
		var atMs int64
		if _, err := fmt.Sscanf(string(stored.Body), "at=%d", &atMs); err == nil && time.Since(time.UnixMilli(atMs)) < sharedAgeMax {
			a.shared = decodeCompletion(string(stored.Body))
		}
	})
}
