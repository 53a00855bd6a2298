package warifu

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// Client.Do sends a completion in rounds, each of which is one call with its usual retries. If no
// round gets a definite answer, the completion goes to Client.pending, which resends it in the
// background.

const (
	// completeTimeout is the time allowed for a completion if less than that remains of the lease.
	completeTimeout = 10 * time.Second
	// The backoff between rounds doubles from completeBackoff to completeBackoffMax.
	completeBackoff    = 2 * time.Second
	completeBackoffMax = 8 * time.Second
)

// completeWithinLease sends rounds until it gets a definite answer or the lease expires. Losing the
// completion would repeat the effect or put the event in doubt.
func (c *Client) completeWithinLease(ctx context.Context, g *Grant, done *Completion, until time.Time) (Result, error) {
	deadline := time.Now().Add(completeTimeout)
	if until.After(deadline) {
		deadline = until
	}
	detached := c.deadlines.Detach(ctx, deadline)
	defer c.deadlines.Release(detached)
	ctx = detached
	prepared, invalid := c.prepareCompletion(ctx, g, done)
	result := Result{Stored: prepared.stored(), Applied: true}
	p := newPendingCompletion(g, &prepared)
	p.grant.LeaseUntil = until
	c.pending.track(p)
	completed, err := c.complete(ctx, g, &prepared)
	unknown := false
	round := 0
	for err != nil && err.indeterminate() {
		unknown = unknown || !err.NotApplied
		if !c.awaitRound(ctx, err, &round, until) {
			break
		}
		c.log.WarnContext(ctx, "warifu: retrying a completion", "consumer", g.Consumer, "fence", g.Fence, "error", err)
		completed, err = c.complete(ctx, g, &prepared)
	}
	if conclusive(err) {
		c.pending.remove(p)
	} else {
		c.pending.enqueue(p)
		unknown = true // a background resend may still deliver it
	}
	p.free()
	if err != nil {
		if unknown && err.State == StateUnknown { // an earlier or later send may store it, and no record state rules that out
			err.NotApplied = false
		}
		return result, err
	}
	return result.accepted(completed, invalid)
}

// awaitRound backs off until another round is justified: the lease is about to expire, another call
// has succeeded, or the client's retry budget allows one. It returns false if time runs out.
func (c *Client) awaitRound(ctx context.Context, failed *Error, round *int, until time.Time) bool {
	budget := c.requests.retrier.Budget
	successes := budget.Successes()
	for {
		wait, ok := nextRoundDelay(*round, rand.Float64(), failed.RetryAfter, time.Until(until))
		if !ok || backoff.Sleep(ctx, wait) != nil {
			return false
		}
		*round++
		if time.Until(until) <= completeBackoff/2 || budget.Successes() != successes || budget.Spend(failed.Op, failed.Code) {
			return true
		}
	}
}

// nextRoundDelay returns the delay before the next round, and false if the lease would expire
// first. The backoff shrinks with the time left, so that a round runs just before expiry.
func nextRoundDelay(round int, jitter float64, retryAfter, left time.Duration) (time.Duration, bool) {
	bound := min(backoff.Exponential(completeBackoff, completeBackoffMax, round), left/2)
	bound = max(bound, completeBackoff/2)
	wait := max(retryAfter, backoff.Jitter(bound/2, bound, jitter))
	return wait, wait < left
}

// prepareCompletion replaces an invalid completion with one that omits the result. It logs the
// validation error as well as returning it, because Do may end up returning a different error.
func (c *Client) prepareCompletion(ctx context.Context, g *Grant, done *Completion) (preparedCompletion, *Error) {
	prepared, invalid := sanitizeCompletion(done)
	if invalid != nil {
		c.log.WarnContext(ctx, "warifu: invalid completion; its result is omitted", "consumer", g.Consumer, "field", invalid.Field)
	}
	return prepared, invalid
}
