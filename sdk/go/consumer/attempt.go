package consumer

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

// ErrHandlerTimeout is the [context.Cause] of a handler's context after Config.HandlerTimeout.
var ErrHandlerTimeout = errors.New("the handler timed out")

var errStartTimeout = errors.New("the transaction did not start in time")

const (
	// cancelGrace is how long a cancelled handler has to return. It is then abandoned: the consumer
	// moves on and leaves its goroutine running.
	cancelGrace = 3 * time.Second
	// startGrace is the time, on top of HandlerTimeout, that an inbox handler has to get its
	// database connection and locks before the user's function starts.
	startGrace = 10 * time.Second
	// abandonedMax limits the number of abandoned handlers. At the limit, the consumer waits for a
	// hung handler instead of abandoning it, and that handler keeps its share of
	// Config.Concurrency.
	abandonedMax = 1024
)

// attempt is the state of one Handler.Handle call. A job, which processes one message, creates one
// for each try. If Handle is called directly, outside a consumer, it uses a zero attempt.
type attempt struct {
	Attempt
	job            *job
	invocation     *invocation // set instead of job when a Batch makes the call
	message        Message     // a copy, because an abandoned handler may still read it
	alone          bool
	startedAt      time.Time
	leave          func() // releases the lock that lets a message suspected of causing crashes run alone
	declined       bool   // the handler was not run, because the message is suspected of crashing the worker
	unmarked       bool   // the handler was not run, because its crash marker could not be claimed
	number         uint32 // of its grant
	outcomeUnknown bool
	rolledBack     bool // an inbox has undone a failed run
	// anySchemeMatches means that the consumer's policy accepts digests with no scheme in common.
	anySchemeMatches bool
	lookupErr        error
	record           recordFunc      // for dummy events; set after a failed or declined run, and for an ID made from a position
	aborted          <-chan struct{} // closed when shutdown has exceeded Config.DrainTimeout
}

// costly reports whether a failed run may have had an effect, or held its slot until a time limit.
func (a *attempt) costly() bool {
	return errors.Is(a.Err, ErrHandlerTimeout) || !a.rolledBack && !warifu.IsRetryable(a.Err)
}

func attemptOf(m *Message) *attempt {
	if m == nil || m.attempt == nil {
		return &attempt{}
	}
	return m.attempt
}

// attempt calls the handler. It returns nil if the consumer stops, or the broker takes the message
// back, before the handler starts. Losing the message later does not cancel the handler: the lease
// protects the event, and an interruption would leave the effect in doubt.
func (j *job) attempt(ctx, work context.Context, e *warifu.Event, alone bool) *attempt {
	if !j.acquireHandler(ctx) {
		return nil
	}
	defer func() { <-j.handlers }()
	a := &attempt{job: j, message: j.Message, alone: alone, startedAt: time.Now(), aborted: work.Done()}
	a.message.attempt = a
	if alone && j.onLastTry() { // a neighbour's crash would dead-letter the message, so allow for the slowest handler
		defer j.lastTry.enterAlone(ctx, max(fullIsolation, j.cfg.StallTimeout))()
	} else {
		defer j.lastTry.enter(ctx)()
	}
	if alone {
		a.leave = j.isolation.enterAlone(ctx, fullIsolation)
		j.wait(ctx, j.suspects.untilSettled(), nil)
	} else {
		a.leave = j.isolation.enter(ctx)
	}
	defer func() { a.leave() }()
	if ctx.Err() != nil || j.revoked() {
		return nil
	}
	a.Attempt = j.cfg.Handler.Handle(work, *e, &a.message)
	return a
}

func (j *job) acquireHandler(ctx context.Context) bool {
	select {
	case j.handlers <- struct{}{}: // the full select would also lock two channels that all jobs share
		return true
	default:
	}
	select {
	case j.handlers <- struct{}{}:
		return true
	case <-j.Revoked:
	case <-ctx.Done():
	}
	return false
}

// supervise runs fn, a wrapper around the user's function, in a goroutine. HandlerTimeout counts
// from when fn calls started(), which it must do just before the user's function. After
// HandlerTimeout or DrainTimeout, fn's context is cancelled. If fn still does not return, supervise
// returns without it. Should fn return later, onLateResult receives its result.
func supervise[T any](ctx context.Context, a *attempt, fn func(ctx context.Context, started func()) (T, error), onLateResult func(T, error)) (T, error) {
	j := a.job
	if j == nil {
		return fn(ctx, func() {})
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var result T
	var decided atomic.Bool // set when fn returns or is abandoned, whichever comes first
	err := errors.New("the handler's goroutine exited")
	started, done := make(chan struct{}, 1), make(chan struct{})
	go func() {
		defer func() {
			if close(done); decided.Swap(true) {
				defer j.stats.abandoned.Add(-1)
				if onLateResult != nil {
					onLateResult(result, err)
				}
			}
		}()
		result, err = fn(ctx, func() { notify(started) })
	}()
	if !a.await(started, done, cancel) && !decided.Swap(true) {
		j.stats.abandoned.Add(1)
		j.log().WarnContext(ctx, "warifu: handler abandoned, because it ignores its cancellation")
		return *new(T), context.Cause(ctx)
	}
	if cause := context.Cause(ctx); err != nil && cause != nil && !errors.Is(err, cause) {
		return result, fmt.Errorf("%w: %w", cause, err)
	}
	return result, err
}

// await reports whether the handler returned in time.
func (a *attempt) await(started, done <-chan struct{}, cancel context.CancelCauseFunc) bool {
	j, aborted := a.job, a.aborted
	defer j.handlerStart.Store(nil)
	cause := errStartTimeout
	var timeout, grace <-chan time.Time
	if j.cfg.HandlerTimeout > 0 {
		timeout = time.After(j.cfg.HandlerTimeout + startGrace)
	}
	for {
		select {
		case <-done:
			return true
		case <-started:
			j.handlerStart.Store(new(time.Now()))
			j.setPaused(nil) // the claim succeeded, so resume fetching if an earlier failed claim paused it
			if started = nil; j.cfg.HandlerTimeout > 0 {
				timeout, cause = time.After(j.cfg.HandlerTimeout), ErrHandlerTimeout
			}
		case <-timeout:
			if cancel(cause); grace == nil { // a shutdown's grace must not start again
				grace = time.After(min(cancelGrace, j.cfg.HandlerTimeout))
			}
		case <-aborted:
			cancel(nil)
			aborted, grace = nil, time.After(cancelGrace)
		case <-grace:
			if aborted == nil || j.stats.abandoned.Load() < abandonedMax {
				return false
			}
			grace = time.After(cancelGrace)
		}
	}
}
