package warifu

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/marks"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

const (
	// A renewal is due after a third of the remaining lease, with ±20% jitter.
	renewDivisor = 3
	renewJitter  = 0.2
	// renewIntervalMin prevents a busy loop when the lease cannot be extended further.
	renewIntervalMin = 100 * time.Millisecond
	// If the lease cannot be renewed, the handler is canceled shortly before it expires. The margin
	// is a tenth of the lease, and at most marginMax.
	marginDivisor = 10
	marginMax     = time.Second
	// leaseMin is the shortest lease that the server grants.
	leaseMin = time.Second
)

// leaseRenewer renews a lease while its handler runs, one call at a time, and cancels the
// handler's context if the lease is lost. A timer detects expiry even if a renewal hangs.
//
// The same timer starts the renewal loop when the first renewal is due. Most handlers return before
// then and need no goroutine.
type leaseRenewer struct {
	client *Client
	grant  Grant
	lease  time.Duration
	limit  time.Time // from WithRenewUntil, or zero
	margin time.Duration
	jitter float64
	// startedAt is when the client received the grant.
	startedAt time.Time

	ctx      context.Context //nolint:containedctx // the handler's context
	cancel   context.CancelCauseFunc
	renewing sync.WaitGroup // tracks the renewal loop

	mu struct {
		sync.Mutex
		until           time.Time
		timer           *time.Timer
		cancelRenewals  context.CancelFunc // nil until the renewal loop starts
		renewalsStopped bool
		stopped         bool
		completing      bool // the handler has returned, so its own completion may end the lease
		fired           bool // the timer has fired, so its goroutine may still use this struct
		atHoldMax       bool // the server no longer lengthens the lease
		lost            error
	}
}

func (c *Client) startRenewal(ctx context.Context, g *Grant, s *claimSettings) *leaseRenewer {
	r, _ := c.renewers.Get().(*leaseRenewer)
	if r == nil {
		r = &leaseRenewer{}
	}
	r.client, r.grant, r.lease, r.limit = c, *g, s.lease, s.renewUntil
	if !s.renewTogether {
		r.jitter = renewJitter
	}
	r.ctx, r.cancel = context.WithCancelCause(ctx)
	r.startedAt = time.Now()
	left := g.LeaseUntil.Sub(r.startedAt)
	r.margin = min(left/marginDivisor, marginMax)
	first := min(nextRenewal(left, r.jitter), left-r.margin)
	r.mu.Lock()
	r.mu.until = g.LeaseUntil
	if r.mu.timer == nil {
		r.mu.timer = time.AfterFunc(first, r.onTimer)
	} else {
		r.mu.timer.Reset(first)
	}
	r.mu.Unlock()
	if left <= 0 {
		r.loseLease(errLeaseExpired)
	}
	return r
}

// stop waits for the renewal loop to exit, cancels the handler's context and returns the lease's
// last known expiry time.
func (r *leaseRenewer) stop() time.Time {
	r.mu.Lock()
	if !r.mu.stopped {
		r.mu.stopped = true
		r.mu.fired = !r.mu.timer.Stop() || r.mu.fired
	}
	r.stopRenewals()
	until := r.mu.until
	r.mu.Unlock()
	r.renewing.Wait()
	r.cancel(context.Canceled)
	return until
}

// beginCompletion is like stop, but a short lease is renewed until free. It could otherwise expire
// while the completion waits for a frozen server, and a duplicate would be granted.
func (r *leaseRenewer) beginCompletion() time.Time {
	r.mu.Lock()
	until := r.mu.until
	r.mu.completing = true
	r.mu.Unlock()
	if !r.client.requests.isShortLease(until) {
		return r.stop()
	}
	r.cancel(context.Canceled)
	return until
}

// free stops the renewer and returns it, with its timer, to the client's pool. A renewer whose
// timer has fired is not pooled, because the timer's goroutine may still be using it. The handler's
// context is never reused, because the handler may have kept it.
func (r *leaseRenewer) free() {
	r.stop()
	r.mu.Lock()
	fired, timer := r.mu.fired, r.mu.timer
	r.mu.Unlock()
	if !fired {
		pool := &r.client.renewers
		*r = leaseRenewer{}
		r.mu.timer = timer
		pool.Put(r)
	}
}

// stopRenewals cancels the renewal loop or prevents it from starting. The caller holds mu.
func (r *leaseRenewer) stopRenewals() {
	r.mu.renewalsStopped = true
	if r.mu.cancelRenewals != nil {
		r.mu.cancelRenewals()
	}
}

// lost returns why the lease was lost, or nil.
func (r *leaseRenewer) lost() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.lost
}

var errLeaseExpired = errors.New("the lease expired before it could be renewed")

func (r *leaseRenewer) loseLease(cause error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stopRenewals()
	if r.mu.stopped || r.mu.completing || r.mu.lost != nil {
		return
	}
	if r.mu.atHoldMax {
		cause = marks.ErrHoldMax
	}
	r.mu.lost = fmt.Errorf("warifu: %w: %w", ErrLeaseLost, cause)
	r.cancel(r.mu.lost)
	r.client.log.WarnContext(r.ctx, "warifu: lease lost", "consumer", r.grant.Consumer, "fence", r.grant.Fence, "error", cause)
}

// onTimer runs when the first renewal is due, and then whenever the lease may have expired.
func (r *leaseRenewer) onTimer() {
	renewCtx, expired := r.rearm()
	if expired {
		r.loseLease(errLeaseExpired)
	}
	if renewCtx != nil {
		defer r.renewing.Done()
		r.renew(renewCtx)
	}
}

// rearm sets the timer to just before the lease's expiry. If it returns a context, the caller must
// start the renewal loop with it. rearm has then already added the loop to r.renewing, under the
// lock. Otherwise a concurrent r.stop could return just before the loop starts.
func (r *leaseRenewer) rearm() (renewCtx context.Context, expired bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.fired = true
	left := time.Until(r.mu.until) - r.margin
	if r.mu.stopped || r.mu.lost != nil || left <= 0 {
		return nil, left <= 0
	}
	r.mu.timer.Reset(left)
	if r.mu.renewalsStopped || r.mu.cancelRenewals != nil {
		return nil, false
	}
	// A handler may keep working after its caller cancels, so renew until it returns.
	renewCtx, r.mu.cancelRenewals = context.WithCancel(context.WithoutCancel(r.ctx))
	r.renewing.Add(1)
	return renewCtx, false
}

// renew extends the lease until ctx is done or the server reports that this attempt no longer holds
// it. After any other error it continues on the usual schedule.
func (r *leaseRenewer) renew(ctx context.Context) {
	g, renewedAt := r.grant, r.startedAt
	for again := true; again; again = backoff.Sleep(ctx, nextRenewal(time.Until(g.LeaseUntil), r.jitter)) == nil {
		lease := r.lease
		if !r.limit.IsZero() {
			if r.limit.Sub(g.LeaseUntil) < leaseMin {
				return
			}
			lease = min(lease, max(time.Until(r.limit), leaseMin))
		}
		before, sentAt := g.LeaseUntil, time.Now()
		err := r.client.extend(ctx, &g, lease)
		switch {
		case err == nil:
			r.mu.Lock()
			// A renewal normally adds the time since the previous one.
			r.mu.until, r.mu.atHoldMax = g.LeaseUntil, r.limit.IsZero() && g.LeaseUntil.Sub(before) < sentAt.Sub(renewedAt)/2
			r.mu.Unlock()
			renewedAt = sentAt
		case ctx.Err() != nil:
			return
		case errors.Is(err.kind, ErrStale):
			r.loseLease(err)
			return
		default:
			r.client.log.WarnContext(ctx, "warifu: failed to renew a lease", "consumer", g.Consumer, "fence", g.Fence, "error", err)
		}
	}
}

func nextRenewal(left time.Duration, jitter float64) time.Duration {
	interval := float64(left) / renewDivisor
	return max(renewIntervalMin, time.Duration(interval*(1+jitter*(2*rand.Float64()-1))))
}
