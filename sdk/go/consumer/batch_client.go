package consumer

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/delivery"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// This file adapts the client of a Service handler to a process that is frozen between invocations.

const (
	// leaseMargin is how long a lease outlasts its invocation, because the kill can come late.
	leaseMargin = 2 * time.Second
	// firstClaimWait limits how long other claims wait for an invocation's first one.
	firstClaimWait = 250 * time.Millisecond
	// reconcileWait limits the wait for unprotected runs to reach the server.
	reconcileWait = time.Second
)

// do is client.Do with a lease that ends with the invocation. On a nil invocation it changes nothing.
func (v *invocation) do(ctx context.Context, client *warifu.Client, e warifu.Event, handler warifu.Handler, opts ...warifu.ClaimOption) (warifu.Result, error) {
	policy, _ := client.Policy(ctx, e.Consumer) // the claim reports an outage or a denial
	claimed := v.awaitFirstClaim(client)
	defer claimed()
	granted := false
	run := func(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
		granted = true
		claimed()
		return v.runGranted(ctx, &g, handler)
	}
	end := v.deadline.Add(leaseMargin)
	lease := max(time.Until(end), leaseMargin)
	if policy.LeaseMax > 0 {
		lease = min(lease, policy.LeaseMax)
	}
	fitted := append(slices.Clip(opts), warifu.WithRenewUntil(end), warifu.WithLease(lease))
	result, err := client.Do(ctx, e, run, fitted...)
	if call, ok := errors.AsType[*warifu.Error](err); ok && !granted && strings.HasSuffix(call.Field, "lease") {
		// The policy changed while the process was frozen. Its default lease is always allowed.
		return client.Do(ctx, e, run, append(fitted, warifu.WithLease(0))...)
	}
	return result, err
}

// awaitFirstClaim lets one claim go ahead of the others, and returns a function to call when the
// claim has ended. After a freeze, that claim replaces a dead connection or closes a circuit breaker
// that is still open. The breaker would otherwise make the other claims fail, or fail open.
func (v *invocation) awaitFirstClaim(client *warifu.Client) (claimed func()) {
	if v.client.CompareAndSwap(nil, client) {
		open := sync.OnceFunc(func() { close(v.firstClaim) })
		timer := time.AfterFunc(firstClaimWait, open)
		return func() { timer.Stop(); open() }
	}
	<-v.firstClaim
	return func() {}
}

// runGranted checks the time again, because the claim may have been slow.
func (v *invocation) runGranted(ctx context.Context, g *warifu.Grant, handler warifu.Handler) (warifu.Completion, error) {
	if !v.canStart(0) {
		if g.Takeover == warifu.LeaseLapsed {
			return warifu.Completion{}, ErrNoTime // a release would hide from the next attempt that an earlier one may have run
		}
		return warifu.Completion{}, warifu.Retryable(ErrNoTime)
	}
	defer v.enterHandler()()
	start := time.Now()
	done, err := handler(ctx, *g)
	if err == nil {
		v.observeRun(time.Since(start))
	}
	return done, err
}

func (v *invocation) enterHandler() (leave func()) {
	v.inHandler.Add(1)
	return func() { v.inHandler.Add(-1) }
}

// unsent counts the runs that the server does not know yet.
func unsent(client *warifu.Client) int {
	return max(client.Unprotected().Waiting, client.Observed().Waiting) // a report may be in the journal too
}

// awaitReconciliation gives the client time to send its runs, which a frozen process cannot do.
func (v *invocation) awaitReconciliation(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, reconcileWait)
	defer cancel()
	for client := v.client.Load(); client != nil && unsent(client) > 0; {
		if backoff.Sleep(ctx, delivery.PollDelayMin) != nil {
			v.cfg.Logger.WarnContext(ctx, "warifu: unprotected runs are not reconciled, and are lost if this instance ends", "runs", unsent(client))
			return
		}
	}
}
