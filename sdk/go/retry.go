package warifu

import (
	"context"
	"errors"
	"time"

	"go.opentelemetry.io/otel/trace"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/internal/backoff"
)

// requestClaim sends a claim to the server, with retries. A claim that may wait for another attempt
// to finish is sent alone, and all others are batched.
func (c *Client) requestClaim(ctx context.Context, e *Event, s claimSettings, record *warifuv1.Completion, result *Claim) (err *Error) {
	if s.wait != 0 {
		*result, err = c.claimUnbatched(ctx, e, s, record)
		return err
	}
	call := c.claims.get()
	call.item.fill(e, &s, record)
	call.bytes = sizeOfClaim(e, &s, record)
	if err := c.claims.do(ctx, call); err != nil {
		return err // a failed call is never returned to its pool, because the batcher may still be using it
	}
	*result, err = readClaim(&call.item.request, call.reply.GetClaim(), call.sentAt)
	result.resent = call.resent
	call.item.reset()
	c.claims.put(call)
	return err
}

type completeResult struct {
	omitted   Omission  // why the body was left out
	expiresAt time.Time // on the store's clock
}

func (c *Client) requestComplete(ctx context.Context, g *Grant, done *preparedCompletion, omitBody bool) (completeResult, *Error) {
	if err := checkGrant(opComplete, g); err != nil {
		return completeResult{}, err
	}
	if err := checkCompletion(opComplete, done.ContentType, done.Metadata); err != nil {
		return completeResult{}, err
	}
	call := c.completes.get()
	call.item.fill(g, done, omitBody)
	call.bytes = sizeOfGrant(g) + sizeOfCompletion(&call.item.completion)
	if err := c.completes.do(ctx, call); err != nil {
		return completeResult{}, err
	}
	reply := call.reply.GetComplete()
	result := completeResult{Omission(call.item.completion.GetResultOmitted()), timeOf(reply.GetExpiresAt())} //nolint:gosec // a small enum
	err := readComplete(g, reply)
	call.item.reset()
	c.completes.put(call)
	return result, err
}

// do submits a call to the batcher, with retries.
func (b *batcher[I, R]) do(ctx context.Context, c *call[I, R]) *Error {
	if c.bytes > batchBytesMax {
		e := notAppliedError(b.op, ErrInvalid)
		e.Message, e.Limit = "request is too large", "1 MiB"
		return e
	}
	if b.client.tracer != nil {
		c.span = trace.SpanContextFromContext(ctx)
	}
	return b.client.withRetries(ctx, func(last bool) *Error {
		c.lastTry = last
		err := b.submit(ctx, c)
		c.resent = c.resent || err != nil && !err.NotApplied
		return err
	})
}

// withRetries calls the function until it succeeds or its error must not be retried. If any try had
// an unknown outcome, the returned error reports an unknown outcome too.
//
// If the server rejects a claim and is then unreachable for the retry, withRetries returns the
// rejection. The network error would look like an outage, and a consumer that fails open would run
// an event that the server had just refused.
func (c *Client) withRetries(ctx context.Context, send func(last bool) *Error) *Error {
	unknown := false
	var received *Error // the server's latest reply
	for try := 1; ; try++ {
		err := send(try >= c.retry.Tries)
		if err == nil {
			return nil
		}
		if try > 1 && err.Message == messageNotSent {
			err.Message = messageNotRetried
		}
		unknown = unknown || !err.NotApplied
		if err.Reason != "" || !isOutage(err) {
			received = err
		}
		if !err.retryable || !c.backOff(ctx, err, try) {
			if err.Op == opClaim && received != nil && !isOutage(received) && ctx.Err() == nil {
				err = received
			}
			err.NotApplied = !unknown
			return err
		}
	}
}

// backOff waits before the next try. It returns false if ctx would be done before then.
func (c *Client) backOff(ctx context.Context, err *Error, try int) bool {
	ceiling := backoff.Exponential(c.retry.DelayMin, c.retry.DelayMax, try-1)
	d := err.RetryAfter + backoff.Jitter(0, ceiling, err.jitter)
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
