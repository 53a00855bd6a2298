package warifu

import (
	"context"
	"time"

	"github.com/warifu/warifu/internal/breaker"
)

// breakerRetryAfter is the retry delay for claims that were queued when the circuit breaker opened.
const breakerRetryAfter = time.Second

const (
	messageNotSent    = "the circuit breaker is open, so the claim was not sent"
	messageNotRetried = "the claim failed and was not retried because the circuit breaker is open"
)

// checkBreaker rejects a claim while the circuit breaker is open. It lets an occasional claim
// through as a probe, to test whether the server has recovered.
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

// beginRoundTrip registers a request with the breaker. Only claims can be refused.
func (c *Client) beginRoundTrip(op string, items int) breaker.RoundTrip {
	if op == opClaim {
		return c.breaker.Begin(items)
	}
	return c.breaker.Always()
}

// roundTripTimeout returns a request's timeout. The breaker may set a shorter one for a probe.
func roundTripTimeout(timeout time.Duration, rt breaker.RoundTrip) time.Duration {
	if limit := rt.Limit(); limit > 0 {
		return min(limit, timeout)
	}
	return timeout
}

// endRoundTrip reports a request's result to the breaker. An outage error does not count if the
// caller's ctx is done, because the caller may have caused it.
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
