package warifu

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/internal/backoff"
	"github.com/warifu/warifu/sdk/go/internal/runs"
)

// Bounds of reconciling.
const (
	reconcileItems    = 500
	reconcilePauseMin = 10 * time.Millisecond
	// After a failure, the first pause and the longest; the longest, too, that the
	// server may ask for.
	reconcileAgainMin = 250 * time.Millisecond
	reconcileAgainMax = 5 * time.Second
	reconcileAskedMax = time.Minute
)

// reconciler settles the journal: one request at a time, for at most half of the
// time while the server answers, and from a goroutine that lives as long as there is
// something to settle.
type reconciler struct {
	client *Client
	told   func(Reconciled) // nil: nobody is
	counts [len(settlementNames)]atomic.Uint64
	done   atomic.Int64 // settled, and not yet forgotten by the journal

	ctx  context.Context //nolint:containedctx // the client's life, which Close ends
	stop context.CancelFunc
	// answered has a signal when the server is back after a silence.
	answered chan struct{}
	silent   atomic.Bool

	// Of whoever runs rounds. They follow the order of the journal, pass by pass, so
	// that what is not settled now keeps nothing behind it waiting.
	after runs.Mark // the last run that this pass has seen
	kept  *Error    // why a run of this pass has to be sent again; nil: none has
	most  int       // how many runs one request may carry

	mu struct {
		sync.Mutex
		running, again bool
	}
}

func newReconciler(c *Client, told func(Reconciled)) *reconciler {
	r := &reconciler{client: c, told: told, answered: make(chan struct{}, 1), most: reconcileItems}
	r.ctx, r.stop = context.WithCancel(context.Background())
	return r
}

// wake says that something waits. It waits for nothing.
func (r *reconciler) wake() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.again = true
	if !r.mu.running && r.ctx.Err() == nil { // Close settles by itself what comes later
		r.mu.running = true
		r.client.senders.Go(r.run)
	}
}

// resting ends the goroutine, unless something came meanwhile.
func (r *reconciler) resting() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.running, r.mu.again = r.mu.again, false
	return !r.mu.running
}

func (r *reconciler) run() {
	failures := 0
	for {
		began := time.Now()
		did, err := r.round(r.ctx)
		if did.settled { // a run that stays is sent less and less often
			failures = 0
		}
		switch {
		case err != nil:
			if !r.pauseAfter(err, failures) {
				r.mu.Lock()
				r.mu.running = false
				r.mu.Unlock()
				return
			}
			failures++
			continue
		case !did.more && r.resting():
			return
		}
		_ = backoff.Sleep(r.ctx, max(reconcilePauseMin, time.Since(began))) // the loop checks r.ctx
	}
}

// pauseAfter waits after a failure, and for no longer than a server that was silent
// stays so; false when the client is closed.
func (r *reconciler) pauseAfter(err *Error, failures int) bool {
	if failures == 0 {
		r.client.log.WarnContext(r.ctx, "warifu: failed to reconcile unprotected runs; will retry", "error", err)
	}
	bound := backoff.Exponential(reconcileAgainMin, reconcileAgainMax, failures)
	if backoff.Sleep(r.ctx, reconcileAgainMin/2) != nil {
		return false
	}
	r.silent.Store(unasked(err))
	defer r.silent.Store(false)
	asked := min(err.RetryAfter, reconcileAskedMax)
	t := time.NewTimer(max(asked, backoff.Jitter(bound/2, bound, rand.Float64())) - reconcileAgainMin/2)
	defer t.Stop()
	select {
	case <-t.C:
	case <-r.answered:
	case <-r.ctx.Done():
		return false
	}
	return true
}

// heard says that the server answered something.
func (r *reconciler) heard() {
	if r.silent.Load() {
		select {
		case r.answered <- struct{}{}:
		default:
		}
	}
}

// drain reconciles what is left before the client ends, until ctx is over. The
// goroutine is gone by then.
func (r *reconciler) drain(ctx context.Context) error {
	var last *Error
	for failures := 0; ; {
		did, err := r.round(ctx)
		switch {
		case err == nil && !did.more:
			return nil
		case err == nil:
			continue
		case ctx.Err() == nil || last == nil:
			last = err
		}
		pause := max(err.RetryAfter, backoff.Jitter(0, backoff.Exponential(reconcileAgainMin, time.Second, failures), rand.Float64()))
		failures++
		if until, ok := ctx.Deadline(); !ok || time.Until(until) <= pause || backoff.Sleep(ctx, pause) != nil {
			return last
		}
	}
}

// ahead is how many runs are settled that the journal has not forgotten yet.
func (r *reconciler) ahead() int { return int(r.done.Load()) }

// settled counts the runs by what came of them.
func (r *reconciler) settled() map[Settlement]uint64 {
	counts := map[Settlement]uint64{}
	for s := range r.counts {
		if n := r.counts[s].Load(); n > 0 {
			counts[Settlement(s)] = n
		}
	}
	return counts
}
