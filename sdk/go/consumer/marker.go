package consumer

import (
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

// markerLease is short, so that the marker has lapsed by the time its event has.
const markerLease = time.Second

// mark claims a marker for an isolated run, and reports whether the last such run left its
// marker behind. The event's own lease cannot show that, because it also lapses after an error.
// Without a grant, the run goes ahead unmarked.
func mark(ctx context.Context, client *warifu.Client, e *warifu.Event) (crashed bool, unmark func()) {
	call, cancel := context.WithTimeout(ctx, bookkeepingTimeout)
	defer cancel()
	marker := warifu.Event{Consumer: e.Consumer, ID: fmt.Sprintf("warifu/crash/%x", sha256.Sum256([]byte(e.ID))), Digests: e.Digests, Time: e.Time}
	c, err := client.Claim(call, marker, warifu.WithLease(markerLease), warifu.WithWait(2*markerLease))
	if err != nil || c.Decision != warifu.Granted && c.Decision != warifu.Unprotected {
		return false, func() {}
	}
	return c.Grant.Takeover == warifu.LeaseLapsed, func() {
		call, cancel := context.WithTimeout(context.WithoutCancel(ctx), bookkeepingTimeout)
		defer cancel()
		_ = client.Release(call, c.Grant) // at worst, the message is moved one crash too early
	}
}
