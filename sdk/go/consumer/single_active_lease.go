package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/sdk/go/shared/shutdown"
)

// The active worker is the one that holds the lease of a bookkeeping event.

const (
	activeLease = 10 * time.Second
	// standbyWait is how long the server holds a standby's claim. It answers at once when the lease ends.
	standbyWait = 10 * time.Second
	// standbyPause spaces the claims if the server does not hold them.
	standbyPause       = 500 * time.Millisecond
	leaseReturnTimeout = time.Second
)

// awaitLease returns once this worker holds the lease.
func (l *loop) awaitLease(ctx context.Context) (activeTerm, error) {
	client := l.cfg.SingleActive.Client
	policy, err := client.Policy(ctx, l.cfg.Name)
	if err == nil {
		err = l.releaseLease(ctx)
	}
	lease := min(activeLease, cmp.Or(policy.LeaseMax, activeLease))
	var c warifu.Claim
	for err == nil {
		if c, err = l.claimLease(ctx, lease); c.Decision != warifu.InProgress {
			break
		}
		err = backoff.Sleep(ctx, standbyPause)
	}
	switch {
	case isMisconfigured(err):
		return activeTerm{}, ConfigError("claim the lease of SingleActive: %w", err)
	case c.Decision == warifu.Unprotected:
		call, cancel := shutdown.FromContext(ctx).Detach(ctx, bookkeepingTimeout)
		defer cancel()
		_ = client.Release(call, c.Grant) // at worst, an operator gets a finding about the lease
		return activeTerm{}, fmt.Errorf("claim the lease: %w", warifu.ErrUnavailable)
	case c.Decision == warifu.Duplicate:
		return activeTerm{}, fmt.Errorf("an operator has completed the lease; run: %s", l.cfg.claimsCommand("forget", l.leaseID()))
	case c.Decision != warifu.Granted:
		return activeTerm{}, fmt.Errorf("claim the lease: %w", err)
	}
	term, abandon := l.holdLease(ctx, &c.Grant, lease)
	if err := l.awaitPredecessor(ctx, &c.Grant); err != nil {
		abandon() // a release would tell the next worker that no predecessor is left
		return activeTerm{}, err
	}
	select {
	case <-term.lost:
		term.end()
		return activeTerm{}, errTermLost
	default:
		return term, nil
	}
}

// releaseLease releases the lease of a term that has ended, even if it has expired. Otherwise the server would keep it
// for this worker after an outage, and a successor would then wait for a stop that is already over.
func (l *loop) releaseLease(ctx context.Context) error {
	if l.unreleased == nil {
		return nil
	}
	err := l.cfg.SingleActive.Client.Release(ctx, *l.unreleased)
	if err != nil && !errors.Is(err, warifu.ErrStale) && !errors.Is(err, warifu.ErrInvalid) {
		return err
	}
	l.unreleased = nil
	return nil
}

func (l *loop) leaseID() string { return activeLeaseID(l.settings.Source) }

// claimLease adds an event time only if the consumer's policy or a restore mark needs one, because the
// worker's clock may be wrong.
func (l *loop) claimLease(ctx context.Context, lease time.Duration) (c warifu.Claim, err error) {
	e := warifu.Event{Consumer: l.cfg.Name, ID: l.leaseID(), Digests: sourceDigests()}
	for _, e.Time = range []time.Time{{}, time.Now()} {
		c, err = l.cfg.SingleActive.Client.Claim(ctx, e, warifu.WithLease(lease), warifu.WithWait(standbyWait))
		if err = cmp.Or(err, c.Err()); !errors.Is(err, warifu.ErrInvalid) && !errors.Is(err, warifu.ErrTooOld) && !isRestored(err) {
			break
		}
	}
	return c, err
}

// awaitPredecessor waits for the stop of a worker that has lost its lease. It may be alive, and cut off only
// from Warifu. Some brokers return its messages only when it disconnects. The wait goes on if this worker loses
// the lease too, so that it can release it afterwards.
func (l *loop) awaitPredecessor(ctx context.Context, g *warifu.Grant) error {
	if g.Takeover != warifu.LeaseLapsed || l.settings.Order > OrderPerConnection {
		return nil
	}
	return backoff.Sleep(ctx, l.cfg.DrainTimeout+closeGrace)
}

// holdLease renews the lease until the term ends. It goes on after ctx has ended, because handlers do too.
// abandon leaves the lease to expire instead.
func (l *loop) holdLease(ctx context.Context, g *warifu.Grant, lease time.Duration) (_ activeTerm, abandon func()) {
	ctx = context.WithoutCancel(ctx)
	holding, lose := context.WithCancel(ctx)
	expiry := time.AfterFunc(time.Until(g.LeaseUntil), lose)
	var renewal heartbeat
	renewal.start(lease/5, func() {
		call, cancel := context.WithTimeout(holding, lease/3)
		defer cancel()
		if renewed, err := l.cfg.SingleActive.Client.Extend(call, *g, lease); err == nil {
			expiry.Reset(time.Until(renewed.LeaseUntil))
		} else if errors.Is(err, warifu.ErrStale) {
			lose()
		}
	})
	abandon = func() {
		lose()
		renewal.stop()
		expiry.Stop()
	}
	return activeTerm{lost: holding.Done(), end: func() {
		abandon()
		l.unreleased = g
		call, cancel := context.WithTimeout(ctx, leaseReturnTimeout)
		defer cancel()
		_ = l.releaseLease(call) // after an error, the next election tries again
	}}, abandon
}
