package warifu

import (
	"context"
	"errors"
	"time"

	"go.opentelemetry.io/otel/trace"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/internal/backoff"
)

// ask makes the claim, with others or alone.
func (c *Client) ask(ctx context.Context, e *Event, s claimSettings, record *warifuv1.Completion, answer *Claim) (err *Error) {
	if s.wait != 0 {
		*answer, err = c.claimAlone(ctx, e, s, record)
		return err
	}
	call := c.claims.get()
	call.item.fill(e, &s, record)
	call.bytes = sizeOfClaim(e, &s, record)
	if err := c.claims.do(ctx, call); err != nil {
		return err // the call is left behind: a sender may hold it
	}
	*answer, err = readClaim(&call.item.request, call.reply.GetClaim(), call.sentAt)
	call.item.forget()
	c.claims.put(call)
	return err
}

// left is what a completion left beside what was given with it.
type left struct {
	omitted   Omission  // why the body was left out
	expiresAt time.Time // in the store's time
}

// completeOnce sends the completion, its body left out if omit says so. When it is
// not answered the call is left behind: a sender may hold it.
func (c *Client) completeOnce(ctx context.Context, g *Grant, done *draft, omit bool) (left, *Error) {
	if err := checkGrant(opComplete, g); err != nil {
		return left{}, err
	}
	if err := checkCompletion(opComplete, done.ContentType, done.Metadata); err != nil {
		return left{}, err
	}
	call := c.completes.get()
	call.item.fill(g, done, omit)
	call.bytes = sizeOfGrant(g) + sizeOfCompletion(&call.item.completion)
	if err := c.completes.do(ctx, call); err != nil {
		return left{}, err
	}
	reply := call.reply.GetComplete()
	l := left{Omission(call.item.completion.GetResultOmitted()), timeOf(reply.GetExpiresAt())} //nolint:gosec // a small enum
	err := readComplete(g, reply)
	call.item.forget()
	c.completes.put(call)
	return l, err
}

// do sends the call until it is answered or there is no point in going on.
func (b *batcher[I, R]) do(ctx context.Context, c *call[I, R]) *Error {
	if c.bytes > batchBytesMax {
		e := answered(b.op, ErrInvalid)
		e.Message, e.Limit = "request is too large", "1 MiB"
		return e
	}
	if b.client.tracer != nil {
		c.span = trace.SpanContextFromContext(ctx)
	}
	return b.client.persist(ctx, func(last bool) *Error {
		c.last = last
		return b.once(ctx, c)
	})
}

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
