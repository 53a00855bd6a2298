package warifu

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/warifu/warifu/sdk/go/backoff"
)

// Handler acts on one event. Its context ends when the caller's does and when
// the lease is lost; then context.Cause says ErrLeaseLost, and the handler must
// change nothing more. What it returns decides the event:
//
//   - a Completion and no error: stored, and replayed to every duplicate;
//   - [Reject]: refused for good; stored and replayed likewise;
//   - [Retryable]: nothing happened; the grant is given back at once;
//   - any other error, or a panic: nobody knows how far it came; the lease is
//     left to the consumer's policy (granted again, or in doubt).
//
// Reject and Retryable count only where the handler says so itself. What it had
// from a Do for another event is any other error, also when that event was
// rejected or given back: this handler may have acted already.
type Handler func(ctx context.Context, g Grant) (Completion, error)

// Result is how an event ended.
type Result struct {
	Stored
	// Applied: this call ran the handler to its end.
	Applied bool
	// Replayed: an earlier attempt had completed; Stored is what it left.
	Replayed bool
	// Accepted: the event is done for good, and its sender may stop sending it.
	Accepted bool
	// Unprotected: nobody could be asked and the policy is FAIL_OPEN, so the handler
	// ran unprotected. With Accepted that is journaled, to be reconciled later.
	Unprotected bool
	// ExpiresAt, with Accepted, is until when the event is remembered, in the store's
	// time, as things stand; zero when it never expires, or nobody could be asked.
	ExpiresAt time.Time
}

// Bounds of Do.
const (
	// releaseTimeout bounds giving a grant back.
	releaseTimeout = 5 * time.Second
	// completeTimeout bounds a completion whose lease is already over.
	completeTimeout = 10 * time.Second
	// completePause is the longest first pause between two rounds of a
	// completion; each further one may be twice as long, up to completePauseMax
	// and to half of what is left of the lease, so that its end is not missed.
	completePause    = 2 * time.Second
	completePauseMax = 8 * time.Second
)

// nextRound returns the pause before another round of a completion: a share of
// its bound, spread in [0,1) and at least half, and what the server asked for;
// false when the lease would be over. It is pure.
func nextRound(round int, spread float64, asked, left time.Duration) (time.Duration, bool) {
	bound := min(backoff.Exponential(completePause, completePauseMax, round), left/2)
	bound = max(bound, completePause/2)
	pause := max(asked, backoff.Jitter(bound/2, bound, spread))
	return pause, pause < left
}

// Do runs handler at most once at a time for the event, and not again once it
// has completed. It claims, keeps the lease while the handler runs, and
// completes. Ack the message when Result.Accepted is true, whatever the error:
//
//   - nil: done, by this call (Applied) or before (Replayed);
//   - ErrRejected: refused for good, now or before; a [*RejectedError];
//   - ErrInvalid with Accepted: the handler's completion was invalid, and the event
//     was completed with its outcome only;
//   - ErrInProgress, ErrInDoubt, ErrMismatch, ErrTooOld: the handler did not run;
//     each sentinel says what to do;
//   - ErrStale, ErrResultConflict: the handler ran, and its outcome was not
//     stored, because the event had moved on;
//   - ErrUnavailable and others about the call: nack. With Applied set the
//     handler ran and the completion is unknown;
//   - otherwise the handler's own error. Where the handler made calls of its
//     own, it may match the sentinels above for another event's sake; Result
//     speaks of this one only.
//
// A completion does not end with ctx: a caller that goes away cannot lose it.
// While the server cannot be reached, or cannot say what it did, the completion
// is sent again. Do returns when the lease is over; the client then keeps the
// completion in memory and resends it for up to 24 hours (64 MiB for all of them).
// Until then a redelivery to this client sends it instead of running the handler.
//
// Where nobody can be asked and the failure policy in force is FAIL_OPEN, the handler
// runs unprotected, see [Client.Claim]: its grant says Unprotected and has no fence,
// and its context has no lease to lose. What it returns is journaled instead: a
// completion and Reject as a run that finished, Retryable as none, anything else and a
// panic as one that may have run. That the journal cannot be written afterwards is
// ErrUnavailable with Applied set.
func (c *Client) Do(ctx context.Context, e Event, handler Handler, opts ...ClaimOption) (Result, error) {
	if !c.open.enter() {
		return Result{}, closed(opDo)
	}
	defer c.open.exit()
	kinds, invalid := rejectionsAmong(opts)
	if invalid != nil {
		return Result{}, invalid
	}
	ctx, span := c.begin(ctx, opDo, e.Consumer)
	returned := false
	defer func() { span.finished(returned) }()
	result, err := c.do(ctx, &e, kinds.over(handler), settings(opts))
	span.did(&result, err)
	returned = true
	return result, kinds.replay(err)
}

// rejectionsAmong is rejectionsOf for most calls, which have none and pay nothing.
func rejectionsAmong(opts []ClaimOption) (rejections, *Error) {
	for _, o := range opts {
		if _, ok := o.(rejections); ok {
			return rejectionsOf(opts)
		}
	}
	return nil, nil
}

// over has the handler's errors of these kinds reject its event.
func (r rejections) over(handler Handler) Handler {
	if len(r) == 0 {
		return handler
	}
	return func(ctx context.Context, g Grant) (Completion, error) {
		done, err := handler(ctx, g)
		if err != nil {
			err = r.reject(err)
		}
		return done, err
	}
}

func (c *Client) do(ctx context.Context, e *Event, handler Handler, s claimSettings) (Result, error) {
	answer, err := c.claim(ctx, e, s, nil)
	if err != nil {
		return Result{}, settled(err, false)
	}
	switch answer.Decision {
	case Granted:
		return c.run(ctx, answer.Grant, s.lease, handler)
	case Duplicate:
		return Result{Stored: answer.Stored, Replayed: true, Accepted: answer.Accepted, ExpiresAt: answer.ExpiresAt}, answer.Err()
	case Unprotected:
		return c.runAlone(ctx, &answer.Grant, handler)
	case InProgress, Mismatch, InDoubt, TooOld, Undecided:
	}
	return Result{Accepted: answer.Accepted}, answer.Err()
}

// run has the handler act under the grant and settles what it returns.
func (c *Client) run(ctx context.Context, g Grant, lease time.Duration, handler Handler) (Result, error) {
	k := c.keep(ctx, g, lease)
	defer k.stop() // also when the handler panics: then the lease is left
	if cause := context.Cause(k.ctx); cause != nil {
		// The answer came too late to begin, so nothing has happened.
		k.stop()
		return Result{}, settled(errors.Join(cause, c.giveBack(ctx, &g)), false)
	}
	done, err := handler(k.ctx, g)
	until := k.stop() // no extension may overtake what follows
	if rejected, ok := verdict[*rejection](err); ok {
		done, err = rejected.refused.completion(), nil
	}
	if err == nil {
		return c.finish(ctx, &g, &done, until)
	}
	if _, ok := verdict[*retryableError](err); ok {
		return Result{}, settled(errors.Join(err, c.giveBack(ctx, &g)), true)
	}
	if lost := k.lost(); lost != nil {
		err = fmt.Errorf("%w (%w)", err, lost)
	}
	return Result{}, settled(err, false)
}

// runAlone has the handler act unprotected and journals what it returns.
func (c *Client) runAlone(ctx context.Context, g *Grant, handler Handler) (Result, error) {
	ended := false
	defer func() {
		if !ended { // also when the handler panics
			c.endUnknown(g)
		}
	}()
	if cause := context.Cause(ctx); cause != nil { // the disk took too long, and nothing has happened
		back := c.release(ctx, g)
		ended = back == nil
		return Result{}, settled(errors.Join(cause, back.std()), false)
	}
	ctx, cancel := context.WithCancel(ctx) // as a handler's context is over when it has returned
	defer cancel()
	done, err := handler(ctx, *g)
	if rejected, ok := verdict[*rejection](err); ok {
		done, err = rejected.refused.completion(), nil
	}
	if _, ok := verdict[*retryableError](err); ok {
		back := c.release(ctx, g)
		ended = back == nil
		return Result{Unprotected: true}, settled(errors.Join(err, back.std()), true)
	}
	if err != nil {
		return Result{Unprotected: true}, settled(err, false)
	}
	d, invalid := c.draftOf(ctx, g, &done)
	result := Result{Stored: d.stored(), Applied: true, Unprotected: true}
	left, failed := c.complete(ctx, g, &d)
	if failed != nil {
		return result, failed
	}
	ended = true
	return result.accepted(left, invalid)
}

// draftOf is storable with a log entry, since Do may have another error to return.
func (c *Client) draftOf(ctx context.Context, g *Grant, done *Completion) (draft, *Error) {
	d, invalid := storable(done)
	if invalid != nil {
		c.log.WarnContext(ctx, "warifu: invalid completion; its result is omitted", "consumer", g.Consumer, "field", invalid.Field)
	}
	return d, invalid
}

// accepted is the result when its completion is stored, or journaled.
func (r Result) accepted(left left, invalid *Error) (Result, error) {
	r.Omitted, r.ExpiresAt, r.Accepted = left.omitted, left.expiresAt, true
	switch {
	case r.Outcome != Rejected:
		return r, invalid.std()
	case invalid != nil:
		return r, errors.Join(&RejectedError{Stored: r.Stored}, invalid)
	}
	return r, &RejectedError{Stored: r.Stored}
}

// finish completes, if need be until the lease is over: after the effect, a
// completion that is lost costs a second effect or an operator. Only an answer
// of the server ends it, not its bug and not what a proxy makes up. Resends
// within a round are bounded by the retry policy and its budget; rounds follow
// each other as awaitRound has it. After that the resender takes over.
func (c *Client) finish(ctx context.Context, g *Grant, done *Completion, until time.Time) (Result, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), max(time.Until(until), completeTimeout))
	defer cancel()
	d, invalid := c.draftOf(ctx, g, done)
	result := Result{Stored: d.stored(), Applied: true}
	p := &pendingCompletion{grant: *g, done: d}
	p.grant.LeaseUntil = until
	c.pending.track(p)
	left, err := c.complete(ctx, g, &d)
	unknown := false
	round := 0
	for err != nil && err.open() {
		unknown = unknown || !err.NotApplied
		if !c.awaitRound(ctx, err, &round, until) {
			break
		}
		c.log.WarnContext(ctx, "warifu: completing again", "consumer", g.Consumer, "fence", g.Fence, "error", err)
		left, err = c.complete(ctx, g, &d)
	}
	if conclusive(err) {
		c.pending.remove(p)
	} else {
		c.pending.keep(p)
		unknown = true // it may still be applied
	}
	if err != nil {
		if unknown && err.State == StateUnknown { // an answer would have told the state
			err.NotApplied = false
		}
		return result, err
	}
	return result.accepted(left, invalid)
}

// awaitRound waits until a completion may be sent in another round: after a
// pause, and only when the budget pays for it, when something of this client has
// succeeded since it failed, so that the server is back, or when the lease is
// about to end. False when there will be none.
func (c *Client) awaitRound(ctx context.Context, failed *Error, round *int, until time.Time) bool {
	alive := c.budget.alive()
	for {
		pause, ok := nextRound(*round, rand.Float64(), failed.RetryAfter, time.Until(until))
		if !ok || backoff.Sleep(ctx, pause) != nil {
			return false
		}
		*round++
		if time.Until(until) <= completePause/2 || c.budget.alive() != alive || c.budget.spend(failed) {
			return true
		}
	}
}

// giveBack releases a grant under which nothing happened. When that fails, the
// lease ends by itself.
func (c *Client) giveBack(ctx context.Context, g *Grant) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	err := c.release(ctx, g)
	if err != nil {
		c.log.WarnContext(ctx, "warifu: a grant was not given back", "consumer", g.Consumer, "fence", g.Fence, "error", err)
	}
	return err.std()
}

// completion is what a refusal asks to be stored.
func (e *RejectedError) completion() Completion {
	s := &e.Stored
	return Completion{Outcome: Rejected, Body: s.Body, ContentType: s.ContentType, Metadata: s.Metadata}
}
