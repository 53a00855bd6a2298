package consumer

import (
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

// markerLease is short, so that after a crash it expires no later than the event's lease.
const markerLease = time.Second

// markIsolatedRun claims a marker, an auxiliary event that unmark releases after the run. If the
// marker's previous lease expired, the previous isolated run crashed. The event's own lease cannot
// show that, because it also expires after a handler error. If the claim fails, the run proceeds
// without a marker.
func markIsolatedRun(ctx context.Context, client *warifu.Client, e *warifu.Event) (crashed bool, unmark func()) {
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
		_ = client.Release(call, c.Grant) // at worst, the message is parked or dead-lettered one crash too early
	}
}
