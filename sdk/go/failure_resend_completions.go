package warifu

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/resend"
)

// The client keeps resending a pending completion, because the server accepts it until it grants
// the event again.

const (
	// resendInterval is the longest normal pause between resends; jitter shortens it by up to half.
	// It is short because another client can take an event over as soon as the server is back.
	resendInterval = time.Second
	// resendBatch bounds the completions that are resent together, once the server is back.
	resendBatch = 256
	// releaseBatch is smaller than resendBatch, because each release needs its own request.
	releaseBatch = 16
	// overloadRounds is the most rounds that a completion waits for its turn under ErrOverloaded. If a
	// database lock blocks it, the server delays other attempts for only one minute after each send.
	overloadRounds = 8
)

// resendPolicy is what differs between completions and releases.
type resendPolicy struct {
	send    func(context.Context, *pendingCompletion) *Error
	logDrop func(g *Grant, cause string)
	// roundSize keeps rounds small during an outage or overload. previous may be nil.
	roundSize func(first bool, previous *Error, queued int) int
}

func (c *Client) completionPolicy() resendPolicy {
	return resendPolicy{
		send: func(ctx context.Context, p *pendingCompletion) *Error {
			_, err := c.complete(ctx, &p.grant, &p.done)
			return err
		},
		logDrop: func(g *Grant, cause string) {
			c.log.Error("warifu: a completion was not recorded; its event may run twice", "consumer", g.Consumer, "fence", g.Fence, "error", cause)
		},
		roundSize: func(_ bool, previous *Error, queued int) int {
			switch {
			case isOverload(previous):
				return 1 + queued/overloadRounds
			case isOutage(previous):
				return 1
			}
			return resendBatch
		},
	}
}

func (c *Client) releasePolicy() resendPolicy {
	return resendPolicy{
		send: func(ctx context.Context, p *pendingCompletion) *Error {
			if p.failure != nil {
				return c.save(ctx, &p.grant, p.failure)
			}
			return c.releaseSaved(ctx, &p.grant, p.steps)
		},
		logDrop: func(g *Grant, cause string) {
			c.log.Warn("warifu: a release was not recorded", "consumer", g.Consumer, "fence", g.Fence, "error", cause)
		},
		roundSize: func(first bool, previous *Error, _ int) int {
			if first || isOverload(previous) || isOutage(previous) {
				return 1
			}
			return releaseBatch
		},
	}
}

func isOverload(e *Error) bool { return e != nil && errors.Is(e.kind, ErrOverloaded) }

// conclusive reports whether resending a completion is pointless after this result.
// An authorization error is not conclusive: an operator can correct it.
func conclusive(err *Error) bool {
	return err == nil || errors.Is(err.kind, ErrStale) || errors.Is(err.kind, ErrResultConflict) || errors.Is(err.kind, ErrInvalid)
}

// deliver sends a completion. It returns an error if the completion is still pending.
func (r *resender) deliver(ctx context.Context, p *pendingCompletion) *Error {
	if p.retained() && !time.Now().Before(p.expires) {
		r.drop(p, "it was pending for too long")
		return nil
	}
	switch err := r.policy.send(ctx, p); {
	case err == nil:
		r.remove(p)
	case conclusive(err):
		r.drop(p, err.Error())
	default:
		return err
	}
	return nil
}

// round delivers completions concurrently, so that they share requests. It fails if all are still
// pending. Close does not wait out an error that needs an operator, such as a revoked API key.
func (r *resender) round(ctx context.Context, round resend.Round) resend.Result {
	previous, _ := errors.AsType[*Error](round.Previous)
	entries := r.queue.Next(r.policy.roundSize(round.First, previous, r.queue.Len()), nil)
	errs := make([]*Error, len(entries))
	var wg sync.WaitGroup
	for i, p := range entries {
		wg.Go(func() { errs[i] = r.deliver(ctx, p) })
	}
	wg.Wait()
	if len(errs) == 0 || slices.Contains(errs, nil) {
		return resend.Result{}
	}
	return resend.Result{Err: errs[0], Pause: resendPause(errs[0]), EndDrain: !errs[0].indeterminate()}
}

func resendPause(err *Error) resend.Pause {
	wait := min(max(err.RetryAfter, resendInterval/2), completeBackoffMax)
	if !err.indeterminate() {
		wait = completeBackoffMax
	}
	return resend.Fixed(wait + rand.N(resendInterval/2))
}

// close resends for at most the timeout. It lists the entries that are still pending, or returns nil.
func (r *resender) close(timeout time.Duration) *UnrecordedError {
	<-r.queue.Stop() // a round that is slow to end must not use up the timeout
	cause := r.queue.Drain(timeout)
	if cause == nil {
		return nil
	}
	err := &UnrecordedError{cause: cause}
	for _, p := range r.queue.Next(math.MaxInt, nil) {
		err.Grants = append(err.Grants, p.grant)
		r.remove(p)
	}
	return err
}

// UnrecordedError is returned by Close when the server has not acknowledged the
// completions of handlers that finished. Their events may run again.
type UnrecordedError struct {
	// Grants identify the events. Another client can still complete them.
	Grants []Grant

	cause error
}

// Error reports the number of completions and the last failure.
func (e *UnrecordedError) Error() string {
	return fmt.Sprintf("warifu: close: %d completions are not recorded; their events may run again: %v", len(e.Grants), e.cause)
}

// Unwrap returns the last failure.
func (e *UnrecordedError) Unwrap() error { return e.cause }
