package consumer

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/warifu/warifu/internal/shutdown"
	warifu "github.com/warifu/warifu/sdk/go"
)

// A message that is suspected of crashing the worker gets an isolated run, during which no other
// handler runs. Before that run, the worker claims a dummy event, the marker. It renews the marker
// during the run, and then releases it. If the worker crashes in between, the marker's lease expires,
// which tells the next worker about the crash.

// markerLease is short, so that after a crash it has expired by the time the real event can be
// granted again.
const markerLease = time.Second

// replayMarker is the suffix of a replay's marker. A worker that saw a replay's crash would take it for the
// last try of a message that someone has published again.
const replayMarker = "/replay"

// marker returns the event that marks an isolated run of e.
func (a *attempt) marker(e *warifu.Event) warifu.Event {
	if a.job != nil && a.job.DeadLetters {
		return crashEvent(e, replayMarker)
	}
	return crashEvent(e, "")
}

// claimMarker claims a marker, and returns a function that releases it. It reports a
// crash if the marker's previous lease expired. The event's own lease is no evidence of a crash,
// because it also expires after a handler error.
//
// It returns an error if the claim fails for a reason that can pass, such as a full store. The handler
// must not run then, or it could kill one worker after another unnoticed.
func claimMarker(ctx context.Context, client *warifu.Client, marker warifu.Event, eventLapsed bool) (crashed bool, unmark func(), _ error) {
	call, cancel := context.WithTimeout(ctx, bookkeepingTimeout)
	defer cancel()
	var c warifu.Claim
	var err error
	_ = tryEventTimes(&marker, func() error { // c and err have the outcome
		c, err = client.Claim(call, marker, warifu.WithLease(markerLease), warifu.WithWait(2*markerLease))
		return cmp.Or(err, c.Err())
	})
	// Under HOLD, an earlier server leaves the marker in doubt. Its event can still be granted, by recovery or
	// because its record predates that policy. If the event's own lease has not expired, an operator has
	// dealt with that crash.
	inDoubt := c.Decision == warifu.InDoubt
	if inDoubt {
		c, err = client.Claim(call, marker, warifu.WithLease(markerLease), warifu.WithRecovery(0, noEffect))
	}
	if c.Decision == warifu.InProgress { // an earlier run has lost the event's lease, but is still alive
		return false, func() {}, warifu.ErrInProgress
	}
	if err != nil || c.Decision != warifu.Granted && c.Decision != warifu.Unprotected {
		if errors.Is(err, warifu.ErrInvalid) {
			err = nil
		}
		return inDoubt && eventLapsed, func() {}, err
	}
	return c.Grant.Takeover == warifu.LeaseLapsed && (eventLapsed || !inDoubt), holdMarker(ctx, client, marker, c.Grant), nil
}

// holdMarker renews the marker until the returned function releases it. It goes on after ctx has ended,
// because the handler may too.
func holdMarker(ctx context.Context, client *warifu.Client, marker warifu.Event, g warifu.Grant) (release func()) {
	holding, stopCalls := context.WithCancel(context.WithoutCancel(ctx))
	var renewal heartbeat
	renewal.start(markerLease/3, func() {
		call, cancel := context.WithTimeout(holding, bookkeepingTimeout)
		defer cancel()
		if _, err := client.Extend(call, g, markerLease); !errors.Is(err, warifu.ErrStale) {
			return
		}
		// An outage or a clock step has ended the lease, which would look like a crash.
		if c, _ := client.Claim(call, marker, warifu.WithLease(markerLease)); c.Decision == warifu.Granted {
			g = c.Grant
		} else if c.Decision == warifu.Unprotected {
			releaseMarker(ctx, client, &c.Grant)
		}
	})
	return func() {
		stopCalls()
		renewal.stop()
		releaseMarker(ctx, client, &g)
	}
}

func releaseMarker(ctx context.Context, client *warifu.Client, g *warifu.Grant) {
	if !g.Unprotected {
		_ = finishLate(client, ctx, g, warifu.Completion{}, warifu.Retryable(errNotRecorded), nil) // the client resends it after an outage
		return
	}
	call, cancel := shutdown.FromContext(ctx).Detach(ctx, bookkeepingTimeout)
	defer cancel()
	_ = client.Release(call, *g) // at worst, an operator gets a finding about the marker
}

func crashMarkerID(e *warifu.Event) string {
	return fmt.Sprintf("warifu/crash/%x", sha256.Sum256([]byte(e.ID)))
}
