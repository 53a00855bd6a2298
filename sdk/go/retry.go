package warifu

import (
	"context"
	"errors"
	"time"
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
	ceiling := min(c.retry.DelayMax, c.retry.DelayMin<<(try-1))
	d := err.RetryAfter + time.Duration(err.spread*float64(ceiling))
	if until, ok := ctx.Deadline(); ok && time.Until(until) <= d {
		return false
	}
	c.log.DebugContext(ctx, "warifu: sending again", "op", err.Op, "reason", err.Reason, "code", err.Code, "try", try+1, "after", d)
	if !sleep(ctx, d) {
		err.cause = errors.Join(err.cause, context.Cause(ctx))
		return false
	}
	return true
}

// sleep waits for d; false when ctx ended first.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}
