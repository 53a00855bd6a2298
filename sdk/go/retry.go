package warifu

import (
	"context"
	"errors"
	"time"

	"github.com/warifu/warifu/internal/backoff"
)

// persist tries until there is an answer, a refusal, no more tries, or the server
// asks for more patience than a call has. After one send that is unknown the call
// stays unknown until it is answered. A claim that was refused and then cannot reach
// the server ends with the refusal, so that it does not fail open.
func (c *Client) persist(ctx context.Context, once func(last bool) *Error) *Error {
	unknown := false
	var received *Error // the server's latest reply
	for try := 1; ; try++ {
		err := once(try >= c.retry.Tries)
		if err == nil {
			return nil
		}
		if try > 1 && err.Message == notSent {
			err.Message = notResent
		}
		unknown = unknown || !err.NotApplied
		if err.Reason != "" || !unasked(err) {
			received = err
		}
		if !err.again || !c.backOff(ctx, err, try) {
			if err.Op == opClaim && received != nil && !unasked(received) && ctx.Err() == nil {
				err = received
			}
			err.NotApplied = !unknown
			return err
		}
	}
}

// backOff waits before the next try; false when there will be none, because the
// caller's time would be over.
func (c *Client) backOff(ctx context.Context, err *Error, try int) bool {
	ceiling := backoff.Exponential(c.retry.DelayMin, c.retry.DelayMax, try-1)
	d := err.RetryAfter + backoff.Jitter(0, ceiling, err.spread)
	if until, ok := ctx.Deadline(); ok && time.Until(until) <= d {
		return false
	}
	c.log.DebugContext(ctx, "warifu: retrying a call", "op", err.Op, "reason", err.Reason, "code", err.Code, "try", try+1, "after", d)
	if backoff.Sleep(ctx, d) != nil {
		err.cause = errors.Join(err.cause, context.Cause(ctx))
		return false
	}
	return true
}
