package warifu

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/warifu/warifu/internal/backoff"
)

// How a lease is kept.
const (
	// beatShare: the next extension is sent when a third of what is left has
	// passed, give or take beatJitter of it.
	renewDivisor = 3
	renewJitter  = 0.2
	// renewIntervalMin keeps heartbeats apart when a lease cannot be lengthened further.
	renewIntervalMin = 100 * time.Millisecond
	// marginDivisor and marginMax: a handler's context ends a tenth of its lease,
	// at most a second, before the lease does.
	marginDivisor = 10
	marginMax     = time.Second
)

// leaseRenewer keeps the lease of one grant while its handler runs, and ends the
// handler's context when the lease is lost. Heartbeats follow one another, none
// before the one ahead is answered. The end of the lease is watched by a timer,
// so that it is noticed also when heartbeats are starved.
//
// Most handlers have returned before a first heartbeat is due. The timer is all
// that they cost: it goes off for the first heartbeat too, and the goroutine that
// it does so in is the one that beats.
type leaseRenewer struct {
	client *Client
	grant  Grant
	lease  time.Duration
	margin time.Duration

	ctx      context.Context //nolint:containedctx // the handler's, made here and ended by lose
	cancel   context.CancelCauseFunc
	renewing sync.WaitGroup // heartbeats, once they have begun

	mu struct {
		sync.Mutex
		until           time.Time
		timer           *time.Timer
		cancelRenewals  context.CancelFunc // ends heartbeats; nil until they begin
		renewalsStopped bool               // there are to be no more of them
		stopped         bool
		fired           bool // a goroutine of the timer may still refer to the keeper
		lost            error
	}
}

func (c *Client) startRenewal(ctx context.Context, g *Grant, lease time.Duration) *leaseRenewer {
	r, _ := c.renewers.Get().(*leaseRenewer)
	if r == nil {
		r = &leaseRenewer{}
	}
	r.client, r.grant, r.lease = c, *g, lease
	r.ctx, r.cancel = context.WithCancelCause(ctx)
	left := time.Until(g.LeaseUntil)
	r.margin = min(left/marginDivisor, marginMax)
	first := min(nextRenewal(left), left-r.margin)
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

// stop ends the heartbeats, waits for the last one, and returns the end of the
// lease as it is known. Afterwards the handler's context is over.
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

// free stops the keeper and recycles it with its timer. The handler's context is not
// recycled, because the handler may have kept it.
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

// stopRenewals ends the heartbeats, also those to come. The caller holds mu.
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
	if r.mu.stopped || r.mu.lost != nil {
		return
	}
	r.mu.lost = fmt.Errorf("warifu: %w: %w", ErrLeaseLost, cause)
	r.cancel(r.mu.lost)
	r.stopRenewals()
	r.client.log.WarnContext(r.ctx, "warifu: lease lost", "consumer", r.grant.Consumer, "fence", r.grant.Fence, "error", cause)
}

// onTimer is what the timer runs, first when a heartbeat is due, and from then on
// when the lease may be over; extensions made meanwhile put that off.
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

// rearm sets the timer anew and returns the context of the heartbeats that are to
// begin, if any are, or that the lease is over. Who begins them is waited for by
// stop, which cannot come between.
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
	// A handler may finish its work after its caller went away: the lease is
	// kept until the handler has returned.
	renewCtx, r.mu.cancelRenewals = context.WithCancel(context.WithoutCancel(r.ctx))
	r.renewing.Add(1)
	return renewCtx, false
}

// renew extends the lease again and again. What fails is tried again in a third
// of what is left, except that a lease the server calls stale is lost.
func (r *leaseRenewer) renew(ctx context.Context) {
	g := r.grant
	for again := true; again; again = backoff.Sleep(ctx, nextRenewal(time.Until(g.LeaseUntil))) == nil {
		err := r.client.extend(ctx, &g, r.lease)
		switch {
		case err == nil:
			r.mu.Lock()
			r.mu.until = g.LeaseUntil
			r.mu.Unlock()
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

func nextRenewal(left time.Duration) time.Duration {
	interval := float64(left) / renewDivisor
	return max(renewIntervalMin, time.Duration(interval*(1+renewJitter*(2*rand.Float64()-1))))
}
