package warifu

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/progress"
	"github.com/warifu/warifu/sdk/go/shared/shutdown"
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
	result, err := c.requests.complete(ctx, g, done, false)
	if tooLarge(err, &done.Completion) {
		result, err = c.requests.complete(ctx, g, done, true)
	}
	switch {
	case g.active == nil:
	case err == nil:
		stored := done.storedOmitting(result.omitted)
		c.local.endGrant(g.active, &stored)
	case errors.Is(err.kind, ErrStale), errors.Is(err.kind, ErrResultConflict):
		c.local.endGrant(g.active, nil)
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
	ctx, span := c.startSpan(ctx, opExtend, g.Consumer)
	err := c.requests.extend(ctx, g, lease)
	if err == nil && g.active != nil {
		c.local.leases.Add(g.active.key(), g.AttemptID, g.LeaseUntil)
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
	ctx, span := c.startSpan(ctx, opRelease, g.Consumer)
	err := c.deliverSteps(ctx, g.Consumer, g.EventID)
	if err == nil {
		err = c.requests.release(ctx, g)
	}
	c.noteRelease(g, err)
	span.endCall(err)
	return err
}

// save reports a failure under a gated grant.
func (c *Client) save(ctx context.Context, g *Grant, f *progress.Failure) *Error {
	if err := checkGrant(opRelease, g); err != nil {
		return err
	}
	ctx, span := c.startSpan(ctx, opRelease, g.Consumer)
	var err *Error
	if len(f.Steps) > 0 {
		err = c.saveSteps(ctx, g, f.Steps...)
	}
	if conclusive(err) {
		report := *f
		report.Release = f.Release && err == nil // the next grant would run a refused step again
		err = c.requests.save(ctx, g, &report)
	}
	if f.Release {
		c.noteRelease(g, err)
	}
	span.endCall(err)
	return err
}

func (c *Client) noteRelease(g *Grant, err *Error) {
	if g.active != nil && err == nil {
		c.local.denied.Drop(g.active.key(), "") // a cached InProgress decision is obsolete once the lease is released
	}
	if err == nil || errors.Is(err.kind, ErrStale) {
		if g.active != nil {
			c.local.endGrant(g.active, nil)
		}
		c.abandonReleased(g)
	}
}

const releaseTimeout = 5 * time.Second

// releaseUnused releases a grant that had no side effects. A failed release is resent only if the
// client generated the attempt ID. A caller that chose the ID may claim with it again, and a late
// release could then give up a grant that is in use.
func (c *Client) releaseUnused(ctx context.Context, g *Grant, generatedID bool) error {
	return c.releaseAfter(ctx, g, nil, generatedID)
}

// releaseAfter is releaseUnused for a run whose only effects are its steps. steps may be nil.
func (c *Client) releaseAfter(ctx context.Context, g *Grant, steps *stepSaver, generatedID bool) error {
	ctx, cancel := shutdown.FromContext(ctx).Detach(ctx, releaseTimeout)
	defer cancel()
	err := c.releaseSaved(ctx, g, steps)
	if err != nil {
		c.log.WarnContext(ctx, "warifu: failed to release a grant", "consumer", g.Consumer, "fence", g.Fence, "error", err)
	}
	if generatedID && !conclusive(err) {
		c.releases.enqueue(&pendingCompletion{grant: *g, steps: steps})
	}
	return err.orNil()
}

// releaseSaved releases a grant only once the record has its steps. Their own resender may have dropped them.
func (c *Client) releaseSaved(ctx context.Context, g *Grant, steps *stepSaver) *Error {
	if steps != nil {
		if err := steps.flush(ctx); err != nil && !errors.Is(err, ErrStale) {
			return err
		}
	}
	return c.release(ctx, g)
}
