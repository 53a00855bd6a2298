package warifu

import (
	"context"
	"time"

	"github.com/warifu/warifu/internal/breaker"
)

// While next to nothing is answered, claims are not sent, but for probes: each would
// wait out its time only to learn what is known. Everything else always asks.

// awayRetryAfter is when to come back for what was queued when it was found that
// nobody answers.
const awayRetryAfter = time.Second

const (
	notSent   = "the circuit breaker is open, so the claim was not sent"
	notResent = "the claim failed and was not retried because the circuit breaker is open"
)

// admit refuses a claim while nobody answers.
func (c *Client) admit() *Error {
	if pass := c.breaker.Admit(1); pass.Refused {
		return away(pass.After)
	}
	return nil
}

func away(after time.Duration) *Error {
	return &Error{
		Op: opClaim, kind: ErrUnavailable, NotApplied: true, RetryAfter: after,
		Message: notSent,
	}
}

// tripOf begins one request.
func (c *Client) tripOf(op string, items int) breaker.Trip {
	if op == opClaim {
		return c.breaker.Begin(items)
	}
	return c.breaker.Always()
}

// limited is how long a request may take.
func limited(timeout time.Duration, trip breaker.Trip) time.Duration {
	if limit := trip.Limit(); limit > 0 {
		return min(limit, timeout)
	}
	return timeout
}

// tripEnded says what became of a request: its own error, or that of its items when
// all of them say that nobody could be asked. Where the caller left, whose context
// ctx is, it says nothing.
func (c *Client) tripEnded(ctx context.Context, trip breaker.Trip, err *Error) {
	switch {
	case err != nil && unasked(err) && ctx.Err() == nil:
		trip.Silent()
	case err != nil && unasked(err):
		trip.Left()
	default:
		trip.Answered()
		c.onResponse()
	}
}
