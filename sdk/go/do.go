package warifu

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/marks"
	"github.com/warifu/warifu/sdk/go/internal/progress"
)

// Handler processes one event. Its context is canceled when the caller's context is
// done or the lease is lost. After a lost lease, context.Cause matches [ErrLeaseLost]
// and the handler must stop making changes.
//
// The return value determines what happens to the event:
//
//   - A Completion and a nil error: the completion is stored and replayed to duplicates.
//   - [Reject]: the event is permanently rejected. The rejection is stored and replayed.
//   - [Retryable]: the grant is released, so the event can be claimed again immediately.
//   - Any other error, or a panic: the outcome is unknown, so the lease is left to
//     expire. Depending on the consumer's policy, the event is then granted again or
//     is in doubt. See [WithRecovery].
//
// A handler with several effects should run each as a [Step].
//
// An error from a nested Do call for another event counts as "any other error", even
// if that event's handler used Reject or Retryable. The outer handler may already
// have had side effects. A Completion with an undefined Outcome also counts as one.
type Handler func(ctx context.Context, g Grant) (Completion, error)

// Result describes what [Client.Do] did with an event.
type Result struct {
	Stored
	// Applied reports that this call ran the handler, which completed or rejected the event.
	Applied bool
	// Replayed reports that an earlier attempt completed the event. Stored is its result.
	Replayed bool
	// Accepted reports that the event needs no further delivery, so you can ack the message.
	Accepted bool
	// Unprotected reports that the claim failed open and the handler ran without a
	// lease. If Accepted is also set, the run is journaled and will be reconciled.
	Unprotected bool
	// ExpiresAt is the record's current expiry time, on the store's clock. It is set whenever
	// Accepted is true, unless the record never expires or the server was unavailable.
	ExpiresAt time.Time
}

// Do claims the event, runs handler while renewing the lease, and stores the
// handler's completion. If the event is already completed, Do returns the stored
// result without running handler.
//
// Ack the message if Result.Accepted is true, even if there is an error. The error
// is one of the following:
//
//   - nil: this call (Applied) or an earlier one (Replayed) completed the event.
//   - [ErrRejected], as a [*RejectedError]: this call or an earlier one rejected the event.
//   - [ErrInvalid] with Accepted: the handler's completion was invalid, so only its
//     outcome was stored.
//   - [ErrInProgress], [ErrInDoubt], [ErrMismatch] or [ErrTooOld]: the handler did not run.
//     ErrInDoubt with the reason "STEP_OPEN" is the exception: it ran, and has left a held step open.
//   - [ErrStale] or [ErrResultConflict]: the handler ran, but its outcome was not stored
//     because the event's state had changed.
//   - [ErrUnavailable] or another failure of the call: nack the message. If Applied is
//     set, the handler ran and its completion may or may not be stored.
//   - The handler's own error. If the handler made calls for other events, this error
//     can also match the sentinels above. Result describes only this event.
//
// Canceling ctx does not cancel the completion. If the server does not acknowledge
// the completion, Do resends it until the lease expires and then returns. The client
// keeps the completion in memory and resends it for up to 24 hours, with a limit of
// 64 MiB for all pending completions. Meanwhile, a redelivery to this client sends
// the pending completion instead of running the handler.
// See "Pending completions" in the package documentation.
//
// If the claim fails open (see [Client.Claim]), the handler runs with
// Grant.Unprotected set and without a lease or fencing token. The client journals a
// completion or Reject as a finished run, Retryable as no run, and any other error
// or panic as a run that may have happened. If it cannot journal the completion, Do
// returns ErrUnavailable with Applied set.
//
// In observe mode, the handler always runs. See [WithObserve].
func (c *Client) Do(ctx context.Context, e Event, handler Handler, opts ...ClaimOption) (Result, error) {
	return c.doGated(ctx, &e, handler, opts, nil)
}

// doGated is Do with the consumer loop's gate, which may be nil.
func (c *Client) doGated(ctx context.Context, e *Event, handler Handler, opts []ClaimOption, gate *progress.Claim) (Result, error) {
	if c.observer != nil {
		return c.doObserved(ctx, e, handler, opts)
	}
	if !c.gate.enter() {
		return Result{}, closedError(opDo)
	}
	defer c.gate.exit()
	kinds, invalid := rejectionsIfAny(opts)
	if invalid != nil {
		return Result{}, invalid
	}
	ctx, span := c.startSpan(ctx, opDo, e.Consumer)
	returned := false
	defer func() { span.endDo(returned) }()
	s := newClaimSettings(opts)
	s.gate, s.alreadyRan, s.kinds = gate, gate != nil && gate.FailClosed, kinds
	result, err := c.do(ctx, e, kinds.wrap(handler), s)
	span.recordDo(&result, err)
	returned = true
	return result, kinds.replay(err)
}

func (c *Client) do(ctx context.Context, e *Event, handler Handler, s claimSettings) (Result, error) {
	var result Claim
	if err := c.claimOrRecover(ctx, e, s, &result); err != nil {
		return Result{}, scopeError(err, false)
	}
	if result.progress != nil {
		s.gate.Found, s.gate.Deferred = *result.progress, result.Decision == InProgress
	}
	switch result.Decision {
	case Granted:
		return c.runGranted(ctx, e, &result, &s, handler)
	case Duplicate:
		return Result{Stored: result.Stored, Replayed: true, Accepted: result.Accepted, ExpiresAt: result.ExpiresAt}, result.Err()
	case Unprotected:
		return c.runUnprotected(ctx, e, &result, s.kinds, handler)
	case InProgress, Mismatch, InDoubt, TooOld, Undecided:
	}
	return Result{Accepted: result.Accepted}, result.Err()
}

// runGranted runs the handler while renewing the lease. It then completes the event, releases the
// grant or lets the lease expire, as described at [Handler].
func (c *Client) runGranted(ctx context.Context, e *Event, granted *Claim, s *claimSettings, handler Handler) (Result, error) {
	g := &granted.Grant
	renewer := c.startRenewal(ctx, g, s)
	defer renewer.free() // after a panic, the lease is left to expire
	if cause := context.Cause(renewer.ctx); cause != nil {
		// The lease expired or ctx was canceled before the handler could start.
		renewer.stop()
		return Result{}, scopeError(errors.Join(cause, c.releaseUnused(ctx, g, s.generatedID)), false)
	}
	run := c.newStepRun(renewer.ctx, e, granted, s.kinds)
	run.mu.renewer = renewer
	defer run.end()
	done, err := handlerResult(handler(run, *g))
	if err == nil {
		c.unsavedSteps.remove(g, "")
		return c.completeWithinLease(ctx, g, &done, renewer.beginCompletion())
	}
	renewer.stop()
	steps := run.summary()
	if s.gate != nil && steps.saver != nil {
		s.gate.Unconfirmed = steps.saver.pending()
	}
	if _, ok := marks.Find[*marks.RetryableError](err); ok && !steps.unknown {
		if s.gate != nil { // the loop's save releases the grant, in one write with the schedule
			return Result{}, scopeError(err, true)
		}
		return Result{}, scopeError(errors.Join(err, c.releaseAfter(ctx, g, steps.saver, s.generatedID)), true)
	}
	if lost := renewer.lost(); lost != nil {
		err = fmt.Errorf("%w (%w)", err, lost)
	}
	if steps.open != "" {
		return Result{}, fmt.Errorf("%w: %w", openStepError(steps.open), &marks.ScopedError{Err: err})
	}
	return Result{}, scopeError(err, false)
}

// runUnprotected runs the handler without a lease and journals its outcome.
func (c *Client) runUnprotected(ctx context.Context, e *Event, granted *Claim, kinds rejections, handler Handler) (Result, error) {
	g, ended := &granted.Grant, false
	defer func() {
		if !ended { // also when the handler panics
			c.endRunUnknown(g)
		}
	}()
	if cause := context.Cause(ctx); cause != nil { // canceled while the start of the run was being journaled
		releaseErr := c.release(ctx, g)
		ended = releaseErr == nil
		return Result{}, scopeError(errors.Join(cause, releaseErr.orNil()), false)
	}
	ctx, cancel := context.WithCancel(ctx) // as in runGranted, the handler's context does not outlive Do
	defer cancel()
	run := c.newStepRun(ctx, e, granted, kinds)
	done, err := handlerResult(handler(run, *g))
	if _, ok := marks.Find[*marks.RetryableError](err); ok && !run.summary().unknown {
		if run.summary().finished { // no record has those steps, so the journal must keep the run
			return Result{Unprotected: true}, scopeError(err, true)
		}
		releaseErr := c.release(ctx, g)
		ended = releaseErr == nil
		return Result{Unprotected: true}, scopeError(errors.Join(err, releaseErr.orNil()), true)
	}
	if err != nil {
		return Result{Unprotected: true}, scopeError(err, false)
	}
	c.unsavedSteps.remove(g, "")
	prepared, invalid := c.prepareCompletion(ctx, g, &done)
	result := Result{Stored: prepared.stored(), Applied: true, Unprotected: true}
	completed, failed := c.complete(ctx, g, &prepared)
	if failed != nil {
		return result, failed
	}
	ended = true
	return result.accepted(completed, invalid)
}

// accepted builds Do's return values once the completion is stored or journaled.
func (r Result) accepted(completed completeResult, invalid *Error) (Result, error) {
	r.Omitted, r.ExpiresAt, r.Accepted = completed.omitted, completed.expiresAt, true
	switch {
	case r.Outcome != Rejected:
		return r, invalid.orNil()
	case invalid != nil:
		return r, errors.Join(&RejectedError{Stored: r.Stored}, invalid)
	}
	return r, &RejectedError{Stored: r.Stored}
}
