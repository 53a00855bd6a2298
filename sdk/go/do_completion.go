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
	// completeBackoff is the longest first pause between two rounds of a
	// completion; each further one may be twice as long, up to completePauseMax
	// and to half of what is left of the lease, so that its end is not missed.
	completeBackoff    = 2 * time.Second
	completeBackoffMax = 8 * time.Second
)

// completeWithinLease completes, if need be until the lease is over: after the effect, a
// completion that is lost costs a second effect or an operator. Only an answer
// of the server ends it, not its bug and not what a proxy makes up. Resends
// within a round are bounded by the retry policy and its budget; rounds follow
// each other as awaitRound has it. After that the resender takes over.
func (c *Client) completeWithinLease(ctx context.Context, g *Grant, done *Completion, until time.Time) (Result, error) {
	deadline := time.Now().Add(completeTimeout)
	if until.After(deadline) {
		deadline = until
	}
	detached := c.deadlines.detach(ctx, deadline)
	defer c.deadlines.release(detached)
	ctx = detached
	d, invalid := c.prepareCompletion(ctx, g, done)
	result := Result{Stored: d.stored(), Applied: true}
	p := newPendingCompletion(g, &d)
	p.grant.LeaseUntil = until
	c.pending.track(p)
	completed, err := c.complete(ctx, g, &d)
	unknown := false
	round := 0
	for err != nil && err.indeterminate() {
		unknown = unknown || !err.NotApplied
		if !c.awaitRound(ctx, err, &round, until) {
			break
		}
		c.log.WarnContext(ctx, "warifu: retrying a completion", "consumer", g.Consumer, "fence", g.Fence, "error", err)
		completed, err = c.complete(ctx, g, &d)
	}
	if conclusive(err) {
		c.pending.remove(p)
	} else {
		c.pending.enqueue(p)
		unknown = true // it may still be applied
	}
	p.free()
	if err != nil {
		if unknown && err.State == StateUnknown { // an answer would have told the state
			err.NotApplied = false
		}
		return result, err
	}
	return result.accepted(completed, invalid)
}

// awaitRound waits until a completion may be sent in another round: after a
// pause, and only when the budget pays for it, when something of this client has
// succeeded since it failed, so that the server is back, or when the lease is
// about to end. False when there will be none.
func (c *Client) awaitRound(ctx context.Context, failed *Error, round *int, until time.Time) bool {
	successes := c.budget.successCount()
	for {
		wait, ok := nextRoundDelay(*round, rand.Float64(), failed.RetryAfter, time.Until(until))
		if !ok || backoff.Sleep(ctx, wait) != nil {
			return false
		}
		*round++
		if time.Until(until) <= completeBackoff/2 || c.budget.successCount() != successes || c.budget.spend(failed) {
			return true
		}
	}
}

// nextRoundDelay returns the pause before another round of a completion: a share of
// its bound, spread in [0,1) and at least half, and what the server asked for;
// false when the lease would be over. It is pure.
func nextRoundDelay(round int, jitter float64, retryAfter, left time.Duration) (time.Duration, bool) {
	bound := min(backoff.Exponential(completeBackoff, completeBackoffMax, round), left/2)
	bound = max(bound, completeBackoff/2)
	wait := max(retryAfter, backoff.Jitter(bound/2, bound, jitter))
	return wait, wait < left
}

// prepareCompletion is storable with a log entry, since Do may have another error to return.
func (c *Client) prepareCompletion(ctx context.Context, g *Grant, done *Completion) (preparedCompletion, *Error) {
	d, invalid := sanitizeCompletion(done)
	if invalid != nil {
		c.log.WarnContext(ctx, "warifu: invalid completion; its result is omitted", "consumer", g.Consumer, "field", invalid.Field)
	}
	return d, invalid
}
