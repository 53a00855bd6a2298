package transport

import (
	"context"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/breaker"
)

// breakerRetryAfter is the retry delay for claims that were queued when the circuit breaker opened.
const breakerRetryAfter = time.Second

// MessageNotSent is the message of a claim that the circuit breaker refused.
const MessageNotSent = "the circuit breaker is open, so the claim was not sent"

// Admit refuses a claim while the circuit breaker is open. It lets an occasional claim through as a
// probe, to test whether the server has recovered. Other calls are never refused.
func (c *Conn) Admit(op string) *Failure {
	if op != OpClaim {
		return nil
	}
	if pass := c.Breaker.Admit(1); pass.Refused {
		return refusal(pass.After)
	}
	return nil
}

func refusal(after time.Duration) *Failure {
	return &Failure{Op: OpClaim, Kind: Unavailable, NotApplied: true, RetryAfter: after, Message: MessageNotSent}
}

// Begin registers a request with the breaker. It fails for claims that were admitted before the
// breaker opened.
func (c *Conn) Begin(op string, items int) (breaker.RoundTrip, *Failure) {
	if op != OpClaim {
		return c.Breaker.Always(), nil
	}
	rt := c.Breaker.Begin(items)
	if rt.Refused() {
		return rt, refusal(breakerRetryAfter)
	}
	return rt, nil
}

// TimeoutOf returns the timeout of a request for which the server may wait. The breaker may set a
// shorter one for a probe.
func (c *Conn) TimeoutOf(rt breaker.RoundTrip, serverWait time.Duration) time.Duration {
	if limit := rt.Limit(); limit > 0 {
		return min(limit, c.Timeout+serverWait)
	}
	return c.Timeout + serverWait
}

// End reports a request's result to the breaker. An outage does not count if the caller's ctx is
// done, because the caller may have caused it.
func (c *Conn) End(ctx context.Context, rt breaker.RoundTrip, outage bool) {
	switch {
	case !outage:
		rt.Answered()
		c.onResponse()
	case ctx.Err() == nil:
		rt.Silent()
	default:
		rt.Left()
	}
}
