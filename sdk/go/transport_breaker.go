package warifu

import (
	"context"
	"time"

	"github.com/warifu/warifu/internal/breaker"
)

// While next to nothing is answered, claims are not sent, but for probes: each would
// wait out its time only to learn what is known. Everything else always asks.

// breakerRetryAfter is when to come back for what was queued when it was found that
// nobody answers.
const breakerRetryAfter = time.Second

const (
	messageNotSent    = "the circuit breaker is open, so the claim was not sent"
	messageNotRetried = "the claim failed and was not retried because the circuit breaker is open"
)

// checkBreaker refuses a claim while nobody answers.
func (c *Client) checkBreaker() *Error {
	if pass := c.breaker.Admit(1); pass.Refused {
		return breakerOpenError(pass.After)
	}
	return nil
}

func breakerOpenError(after time.Duration) *Error {
	return &Error{
		Op: opClaim, kind: ErrUnavailable, NotApplied: true, RetryAfter: after,
		Message: messageNotSent,
	}
}

// beginRoundTrip begins one request.
func (c *Client) beginRoundTrip(op string, items int) breaker.RoundTrip {
	if op == opClaim {
		return c.breaker.Begin(items)
	}
	return c.breaker.Always()
}

// roundTripTimeout is how long a request may take.
func roundTripTimeout(timeout time.Duration, rt breaker.RoundTrip) time.Duration {
	if limit := rt.Limit(); limit > 0 {
		return min(limit, timeout)
	}
	return timeout
}

// endRoundTrip says what became of a request: its own error, or that of its items when
// all of them say that nobody could be asked. Where the caller left, whose context
// ctx is, it says nothing.
func (c *Client) endRoundTrip(ctx context.Context, rt breaker.RoundTrip, err *Error) {
	switch {
	case err != nil && isOutage(err) && ctx.Err() == nil:
		rt.Silent()
	case err != nil && isOutage(err):
		rt.Left()
	default:
		rt.Answered()
		c.onResponse()
	}
}
