package consumer

import (
	"cmp"
	"context"
	"errors"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/delivery"
	"github.com/warifu/warifu/sdk/go/shared/shutdown"
)

// A worker renews the crash marker, a bookkeeping event, during an isolated run, and then releases it.
// If the worker crashes in between, the marker's lease expires, which tells the next worker.

// markerLease is short, so that after a crash it has expired by the time the real event can be
// granted again.
const markerLease = time.Second

// marker returns the event that marks an isolated run of e.
func (a *attempt) marker(e warifu.Event) warifu.Event {
	e.ID = markerID(e.ID, a.job != nil && a.job.DeadLetters)
	return e
}

func (a *attempt) claimMarker(ctx context.Context) delivery.InputKind {
	of := &a.admitting
	expired, release, err := claimMarker(ctx, of.handler.client, a.marker(*of.event))
	of.releaseMarker, of.postponedBy = release, err
	switch {
	case err != nil:
		return delivery.Errored
	case expired:
		return delivery.Found
	}
	return delivery.Absent
}

// claimMarker claims a marker, and returns a function that releases it. It reports a crash if the previous
// lease expired. It returns an error if the claim fails for a reason that can pass, such as a full store.
func claimMarker(ctx context.Context, client *warifu.Client, marker warifu.Event) (crashed bool, unmark func(), _ error) {
	call, cancel := context.WithTimeout(ctx, bookkeepingTimeout)
	defer cancel()
	var c warifu.Claim
	var err error
	_ = tryEventTimes(&marker, func() error { // c and err have the outcome
		c, err = client.Claim(call, marker, warifu.WithLease(markerLease), warifu.WithWait(2*markerLease))
		return cmp.Or(err, c.Err())
	})
	if c.Decision == warifu.InProgress { // an earlier run has lost the event's lease, but is still alive
		return false, func() {}, warifu.ErrInProgress
	}
	if err != nil || c.Decision != warifu.Granted && c.Decision != warifu.Unprotected {
		if errors.Is(err, warifu.ErrInvalid) {
			err = nil
		}
		return false, func() {}, err
	}
	return c.Grant.Takeover == warifu.LeaseLapsed, holdMarker(ctx, client, marker, c.Grant), nil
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
