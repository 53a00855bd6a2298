package consumer

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"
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

// supervise runs fn, a wrapper around the user's function, in a goroutine. HandlerTimeout counts
// from when fn calls started(), which it must do just before each call of the user's function. After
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
	return result, withCause(err, context.Cause(ctx))
}

// withCause adds why a handler was cancelled to its error. Either may be nil.
func withCause(err, cause error) error {
	if err != nil && cause != nil && !errors.Is(err, cause) {
		return fmt.Errorf("%w: %w", cause, err)
	}
	return err
}

// await reports whether the handler returned in time.
func (a *attempt) await(started, done <-chan struct{}, cancel context.CancelCauseFunc) bool {
	j, aborted := a.job, a.job.aborted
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
			a.update(func() { j.setPaused(false) }) // the claim succeeded, so resume fetching if an earlier failed claim paused it
			if j.cfg.HandlerTimeout > 0 {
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
