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
	reconcileItems       = 500
	reconcileIntervalMin = 10 * time.Millisecond
	// After a failure, the first pause and the longest; the longest, too, that the
	// server may ask for.
	reconcileBackoffMin    = 250 * time.Millisecond
	reconcileBackoffMax    = 5 * time.Second
	reconcileRetryAfterMax = time.Minute
)

// reconciler settles the journal: one request at a time, for at most half of the
// time while the server answers, and from a goroutine that lives as long as there is
// something to settle.
type reconciler struct {
	client    *Client
	callback  func(Reconciled) // nil: nobody is
	counts    [len(settlementNames)]atomic.Uint64
	unflushed atomic.Int64 // settled, and not yet forgotten by the journal

	ctx  context.Context //nolint:containedctx // the client's life, which Close ends
	stop context.CancelFunc
	// recovered has a signal when the server is back after a silence.
	recovered chan struct{}
	inOutage  atomic.Bool

	// Of whoever runs rounds. They follow the order of the journal, pass by pass, so
	// that what is not settled now keeps nothing behind it waiting.
	cursor    runs.Mark // the last run that this pass has seen
	passErr   *Error    // why a run of this pass has to be sent again; nil: none has
	batchSize int       // how many runs one request may carry

	mu struct {
		sync.Mutex
		running, woken bool
	}
}

func newReconciler(c *Client, callback func(Reconciled)) *reconciler {
	r := &reconciler{client: c, callback: callback, recovered: make(chan struct{}, 1), batchSize: reconcileItems}
	r.ctx, r.stop = context.WithCancel(context.Background())
	return r
}

// wake says that something waits. It waits for nothing.
func (r *reconciler) wake() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.woken = true
	if !r.mu.running && r.ctx.Err() == nil { // Close settles by itself what comes later
		r.mu.running = true
		r.client.background.Go(r.run)
	}
}

// stopIfIdle ends the goroutine, unless something came meanwhile.
func (r *reconciler) stopIfIdle() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.running, r.mu.woken = r.mu.woken, false
	return !r.mu.running
}

func (r *reconciler) run() {
	failures := 0
	for {
		start := time.Now()
		result, err := r.round(r.ctx)
		if result.progressed { // a run that stays is sent less and less often
			failures = 0
		}
		switch {
		case err != nil:
			if !r.backOff(err, failures) {
				r.mu.Lock()
				r.mu.running = false
				r.mu.Unlock()
				return
			}
			failures++
			continue
		case !result.more && r.stopIfIdle():
			return
		}
		_ = backoff.Sleep(r.ctx, max(reconcileIntervalMin, time.Since(start))) // the loop checks r.ctx
	}
}

// backOff waits after a failure, and for no longer than a server that was silent
// stays so; false when the client is closed.
func (r *reconciler) backOff(err *Error, failures int) bool {
	if failures == 0 {
		r.client.log.WarnContext(r.ctx, "warifu: failed to reconcile unprotected runs; will retry", "error", err)
	}
	bound := backoff.Exponential(reconcileBackoffMin, reconcileBackoffMax, failures)
	if backoff.Sleep(r.ctx, reconcileBackoffMin/2) != nil {
		return false
	}
	r.inOutage.Store(isOutage(err))
	defer r.inOutage.Store(false)
	retryAfter := min(err.RetryAfter, reconcileRetryAfterMax)
	t := time.NewTimer(max(retryAfter, backoff.Jitter(bound/2, bound, rand.Float64())) - reconcileBackoffMin/2)
	defer t.Stop()
	select {
	case <-t.C:
	case <-r.recovered:
	case <-r.ctx.Done():
		return false
	}
	return true
}

// onResponse says that the server answered something.
func (r *reconciler) onResponse() {
	if r.inOutage.Load() {
		select {
		case r.recovered <- struct{}{}:
		default:
		}
	}
}

// drain reconciles what is left before the client ends, until ctx is over. The
// goroutine is gone by then.
func (r *reconciler) drain(ctx context.Context) error {
	var last *Error
	for failures := 0; ; {
		result, err := r.round(ctx)
		switch {
		case err == nil && !result.more:
			return nil
		case err == nil:
			continue
		case ctx.Err() == nil || last == nil:
			last = err
		}
		wait := max(err.RetryAfter, backoff.Jitter(0, backoff.Exponential(reconcileBackoffMin, time.Second, failures), rand.Float64()))
		failures++
		if until, ok := ctx.Deadline(); !ok || time.Until(until) <= wait || backoff.Sleep(ctx, wait) != nil {
			return last
		}
	}
}

// unflushedRuns is how many runs are settled that the journal has not forgotten yet.
func (r *reconciler) unflushedRuns() int { return int(r.unflushed.Load()) }

// settlementCounts counts the runs by what came of them.
func (r *reconciler) settlementCounts() map[Settlement]uint64 {
	counts := map[Settlement]uint64{}
	for s := range r.counts {
		if n := r.counts[s].Load(); n > 0 {
			counts[Settlement(s)] = n
		}
	}
	return counts
}
