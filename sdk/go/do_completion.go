package warifu

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/warifu/warifu/internal/backoff"
)

// Bounds of Do.
const (
	// completeTimeout bounds a completion whose lease is already over.
	completeTimeout = 10 * time.Second
	// completePause is the longest first pause between two rounds of a
	// completion; each further one may be twice as long, up to completePauseMax
	// and to half of what is left of the lease, so that its end is not missed.
	completePause    = 2 * time.Second
	completePauseMax = 8 * time.Second
)

// finish completes, if need be until the lease is over: after the effect, a
// completion that is lost costs a second effect or an operator. Only an answer
// of the server ends it, not its bug and not what a proxy makes up. Resends
// within a round are bounded by the retry policy and its budget; rounds follow
// each other as awaitRound has it. After that the resender takes over.
func (c *Client) finish(ctx context.Context, g *Grant, done *Completion, until time.Time) (Result, error) {
	deadline := time.Now().Add(completeTimeout)
	if until.After(deadline) {
		deadline = until
	}
	detached := c.deadlines.detach(ctx, deadline)
	defer c.deadlines.release(detached)
	ctx = detached
	d, invalid := c.draftOf(ctx, g, done)
	result := Result{Stored: d.stored(), Applied: true}
	p := newPendingCompletion(g, &d)
	p.grant.LeaseUntil = until
	c.pending.track(p)
	left, err := c.complete(ctx, g, &d)
	unknown := false
	round := 0
	for err != nil && err.open() {
		unknown = unknown || !err.NotApplied
		if !c.awaitRound(ctx, err, &round, until) {
			break
		}
		c.log.WarnContext(ctx, "warifu: retrying a completion", "consumer", g.Consumer, "fence", g.Fence, "error", err)
		left, err = c.complete(ctx, g, &d)
	}
	if conclusive(err) {
		c.pending.remove(p)
	} else {
		c.pending.keep(p)
		unknown = true // it may still be applied
	}
	p.free()
	if err != nil {
		if unknown && err.State == StateUnknown { // an answer would have told the state
			err.NotApplied = false
		}
		return result, err
	}
	return result.accepted(left, invalid)
}

// awaitRound waits until a completion may be sent in another round: after a
// pause, and only when the budget pays for it, when something of this client has
// succeeded since it failed, so that the server is back, or when the lease is
// about to end. False when there will be none.
func (c *Client) awaitRound(ctx context.Context, failed *Error, round *int, until time.Time) bool {
	alive := c.budget.alive()
	for {
		pause, ok := nextRound(*round, rand.Float64(), failed.RetryAfter, time.Until(until))
		if !ok || backoff.Sleep(ctx, pause) != nil {
			return false
		}
		*round++
		if time.Until(until) <= completePause/2 || c.budget.alive() != alive || c.budget.spend(failed) {
			return true
		}
	}
}

// nextRound returns the pause before another round of a completion: a share of
// its bound, spread in [0,1) and at least half, and what the server asked for;
// false when the lease would be over. It is pure.
func nextRound(round int, spread float64, asked, left time.Duration) (time.Duration, bool) {
	bound := min(backoff.Exponential(completePause, completePauseMax, round), left/2)
	bound = max(bound, completePause/2)
	pause := max(asked, backoff.Jitter(bound/2, bound, spread))
	return pause, pause < left
}

// draftOf is storable with a log entry, since Do may have another error to return.
func (c *Client) draftOf(ctx context.Context, g *Grant, done *Completion) (draft, *Error) {
	d, invalid := storable(done)
	if invalid != nil {
		c.log.WarnContext(ctx, "warifu: invalid completion; its result is omitted", "consumer", g.Consumer, "field", invalid.Field)
	}
	return d, invalid
}
