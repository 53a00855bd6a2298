package warifu

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/resend"
	"github.com/warifu/warifu/sdk/go/internal/runjournal"
)

const (
	reconcileItems       = 500
	reconcileIntervalMin = 10 * time.Millisecond
	// Bounds on the backoff after a failure, and on the delay that the server may request.
	reconcileBackoffMin    = 250 * time.Millisecond
	reconcileBackoffMax    = 5 * time.Second
	reconcileRetryAfterMax = time.Minute
	// reconcileCloseBackoffMax replaces reconcileBackoffMax while the client closes.
	reconcileCloseBackoffMax = time.Second
)

// reconciler reports the unprotected runs in the client's journal to the server. It sends one
// request, called a round, at a time, and idles at least half of the time to limit load.
type reconciler struct {
	client    *Client
	callback  func(Reconciled) // may be nil
	counts    [len(settlementNames)]atomic.Uint64
	unflushed atomic.Int64 // runs that are reconciled but still in the journal

	// The journal holds the runs and bounds them, so the queue holds only the request to read it.
	queue *resend.Queue[readJournal, readJournal]

	// Successive rounds go through the whole journal (one pass) before they retry any run, so a run
	// that keeps failing does not block later ones. Only the goroutine that sends the rounds uses
	// these fields.
	cursor    runjournal.Mark // the last run that this pass has seen
	passErr   *Error          // set if a run of this pass must be sent again
	batchSize int             // maximum runs per request
	closeErr  *Error          // why the rounds of Close failed
}

type readJournal struct{}

func newReconciler(c *Client, callback func(Reconciled)) *reconciler {
	r := &reconciler{client: c, callback: callback, batchSize: reconcileItems}
	r.queue = resend.New[readJournal, readJournal](resend.Policy{SizeMax: 1, Send: r.pacedRound, EndDrainEarly: true})
	return r
}

// wake requests a round, unless one is already requested. It does not block.
func (r *reconciler) wake() { r.queue.Add(readJournal{}, readJournal{}, 1) }

// pacedRound runs a round, and decides when the next one follows.
func (r *reconciler) pacedRound(ctx context.Context, round resend.Round) resend.Result {
	r.queue.Remove(readJournal{}, readJournal{}) // first, so that a run that ends during the round requests another
	start := time.Now()
	result, err := r.round(ctx)
	if result.more || err != nil {
		r.wake()
	}
	switch {
	case round.Draining:
		return r.paceClose(ctx, err)
	case err == nil:
		return resend.Result{ResetBackoff: result.progressed, Pause: resend.Pause{AtLeast: max(reconcileIntervalMin, time.Since(start))}}
	case result.progressed || round.Backoffs == 0:
		r.client.log.WarnContext(ctx, "warifu: failed to reconcile unprotected runs; will retry", "error", err)
	}
	return resend.Result{Err: err, ResetBackoff: result.progressed, Pause: resend.Pause{
		Min: reconcileBackoffMin, Max: reconcileBackoffMax, Jitter: 0.5,
		AtLeast: min(err.RetryAfter, reconcileRetryAfterMax), UntilRecovery: isOutage(err),
	}}
}

// paceClose pauses only after a failure. It prefers an error that the end of ctx did not cause.
func (r *reconciler) paceClose(ctx context.Context, err *Error) resend.Result {
	if err == nil {
		return resend.Result{}
	}
	if ctx.Err() == nil || r.closeErr == nil {
		r.closeErr = err
	}
	return resend.Result{Err: r.closeErr, Pause: resend.Pause{
		Min: reconcileBackoffMin, Max: reconcileCloseBackoffMax, Jitter: 1, AtLeast: err.RetryAfter,
	}}
}

// drain reconciles the remaining runs for at most the timeout.
func (r *reconciler) drain(timeout time.Duration) error {
	select {
	case <-r.queue.Stop():
		r.wake() // the journal may also hold the reports of observe mode
		return r.queue.Drain(timeout)
	default: // Close has waited until its deadline for a round, which the callback or the disk blocks
		return &Error{Op: opReconcile, kind: ErrUnavailable, cause: context.DeadlineExceeded}
	}
}

func (r *reconciler) unflushedRuns() int { return int(r.unflushed.Load()) }

func (r *reconciler) settlementCounts() map[Settlement]uint64 {
	counts := map[Settlement]uint64{}
	for s := range r.counts {
		if n := r.counts[s].Load(); n > 0 {
			counts[Settlement(s)] = n
		}
	}
	return counts
}
