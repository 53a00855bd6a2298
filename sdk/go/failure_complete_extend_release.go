package warifu

import (
	"context"
	"errors"
	"strings"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/internal/shutdown"
)

// complete sends a completion to the server, or journals it for an unprotected grant. Like extend
// and release, it also updates the local leases and results that decide claims during an outage.
func (c *Client) complete(ctx context.Context, g *Grant, done *preparedCompletion) (completeResult, *Error) {
	ctx, span := c.startSpan(ctx, opComplete, g.Consumer)
	if g.Unprotected {
		omitted, err := c.completeUnprotected(g, done)
		span.endCall(err)
		return completeResult{omitted: omitted}, err
	}
	result, err := c.requestComplete(ctx, g, done, false)
	if tooLarge(err, &done.Completion) {
		result, err = c.requestComplete(ctx, g, done, true)
	}
	switch {
	case g.active == nil:
	case err == nil:
		stored := done.storedOmitting(result.omitted)
		c.endGrant(g.active, &stored)
	case errors.Is(err.kind, ErrStale), errors.Is(err.kind, ErrResultConflict):
		c.endGrant(g.active, nil)
	}
	span.endCall(err)
	return result, err
}

// tooLarge reports whether the server rejected the body for exceeding the consumer's limit, which
// the client cannot know reliably in advance.
func tooLarge(e *Error, done *Completion) bool {
	return e != nil && errors.Is(e.kind, ErrInvalid) && len(done.Body) > 0 &&
		(e.Field == "result" || strings.HasSuffix(e.Field, ".result"))
}

func (c *Client) extend(ctx context.Context, g *Grant, lease time.Duration) *Error {
	if err := checkGrant(opExtend, g); err != nil {
		return err
	}
	call := c.extends.get()
	r := &call.item.request
	r.Consumer, r.EventId, r.AttemptId, r.Fence, r.Lease = g.Consumer, g.EventID, g.AttemptID, g.Fence, nil
	if lease != 0 {
		r.Lease = setDuration(&call.item.lease, lease)
	}
	call.bytes = sizeOfGrant(g)
	ctx, span := c.startSpan(ctx, opExtend, g.Consumer)
	err := c.extends.do(ctx, call)
	if err == nil {
		err = readExtend(g, call.reply.GetExtend(), call.sentAt)
		c.extends.put(call)
	}
	if err == nil && g.active != nil {
		c.leases.Add(g.active.key(), g.AttemptID, g.LeaseUntil)
	}
	span.endCall(err)
	return err
}

func (c *Client) release(ctx context.Context, g *Grant) *Error {
	if err := checkGrant(opRelease, g); err != nil {
		return err
	}
	if g.Unprotected {
		err := c.releaseUnprotected(g)
		if err == nil {
			c.abandonReleased(g)
		}
		return err
	}
	var reply *warifuv1.ReleaseResponse
	request := &warifuv1.ReleaseRequest{Consumer: g.Consumer, EventId: g.EventID, AttemptId: g.AttemptID, Fence: g.Fence}
	ctx, span := c.startSpan(ctx, opRelease, g.Consumer)
	err := c.callUnbatched(ctx, opRelease, 0, func(ctx context.Context) (err error) {
		reply, err = c.rpc.Release(ctx, request)
		return err
	})
	if err == nil {
		err = readRelease(g, reply)
	}
	if g.active != nil && err == nil {
		c.denied.Drop(g.active.key(), "") // a cached InProgress decision is obsolete once the lease is released
	}
	if err == nil || errors.Is(err.kind, ErrStale) {
		if g.active != nil {
			c.endGrant(g.active, nil)
		}
		c.abandonReleased(g)
	}
	span.endCall(err)
	return err
}

const releaseTimeout = 5 * time.Second

// releaseUnused releases a grant that had no side effects. A failed release is resent only if the
// client generated the attempt ID. A caller that chose the ID may claim with it again, and a late
// release could then give up a grant that is in use.
func (c *Client) releaseUnused(ctx context.Context, g *Grant, generatedID bool) error {
	ctx, cancel := shutdown.FromContext(ctx).Detach(ctx, releaseTimeout)
	defer cancel()
	err := c.release(ctx, g)
	if err != nil {
		c.log.WarnContext(ctx, "warifu: failed to release a grant", "consumer", g.Consumer, "fence", g.Fence, "error", err)
	}
	if generatedID && !conclusive(err) {
		c.releases.enqueue(&pendingCompletion{grant: *g})
	}
	return err.orNil()
}
