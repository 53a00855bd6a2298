package warifu

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/warifu/warifu/internal/backoff"
)

const (
	// completeTimeout is the minimum time allowed for a completion, even after lease expiry.
	completeTimeout = 10 * time.Second
	// The backoff between rounds doubles from completeBackoff to completeBackoffMax.
	completeBackoff    = 2 * time.Second
	completeBackoffMax = 8 * time.Second
)

// completeWithinLease retries a handler's completion, as losing it would repeat the side effect
// or put the event in doubt. A round is one call with its usual retries. Rounds continue after
// indeterminate errors until the lease expires. The resender then takes over.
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
		unknown = true // the resender may still deliver it
	}
	p.free()
	if err != nil {
		if unknown && err.State == StateUnknown { // a definite response would include the state
			err.NotApplied = false
		}
		return result, err
	}
	return result.accepted(completed, invalid)
}

// awaitRound backs off until another round is justified: the lease is about to expire, another call
// has succeeded, or the retry budget pays for it. It returns false if time runs out.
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

// nextRoundDelay returns the delay before the next round, and false if the lease would expire
// first. The backoff shrinks with the time left, so that a round runs just before expiry.
func nextRoundDelay(round int, jitter float64, retryAfter, left time.Duration) (time.Duration, bool) {
	bound := min(backoff.Exponential(completeBackoff, completeBackoffMax, round), left/2)
	bound = max(bound, completeBackoff/2)
	wait := max(retryAfter, backoff.Jitter(bound/2, bound, jitter))
	return wait, wait < left
}

// prepareCompletion sanitizes done and logs a violation, since Do may return a different error.
func (c *Client) prepareCompletion(ctx context.Context, g *Grant, done *Completion) (preparedCompletion, *Error) {
	d, invalid := sanitizeCompletion(done)
	if invalid != nil {
		c.log.WarnContext(ctx, "warifu: invalid completion; its result is omitted", "consumer", g.Consumer, "field", invalid.Field)
	}
	return d, invalid
}
