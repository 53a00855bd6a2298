package warifu

import (
	"context"
	"errors"
	"slices"
)

// A server that predates abandoning releases a grant only by its fencing token. The functions in
// this file learn the token first.

// fallbackAttemptsMax bounds the attempts that one claim tries to release in this way.
const fallbackAttemptsMax = 8

// releaseByFence releases whichever of the attempts holds the event. decision is what the event's
// latest claim got.
func (c *Client) releaseByFence(ctx context.Context, e *Event, s claimSettings, attempts []*abandonedAttempt, decision Decision) {
	attempts = slices.DeleteFunc(attempts, func(a *abandonedAttempt) bool { return a.triedByFence.Load() })
	if len(attempts) > fallbackAttemptsMax { // the holder is probably the first under HOLD, and the last under REGRANT
		attempts = append(attempts[:fallbackAttemptsMax-1], attempts[len(attempts)-1])
	}
	for _, a := range attempts {
		err := c.releaseIfHolder(ctx, e, s, a.id, decision)
		if err != nil && !errors.Is(err.kind, ErrStale) && !errors.Is(err.kind, ErrAttemptEnded) {
			c.log.WarnContext(ctx, "warifu: failed to release an abandoned attempt", "consumer", e.Consumer, "error", err)
			return
		}
		a.triedByFence.Store(true) // it stays in the table, because a newer server may answer later
	}
}

// releaseIfHolder finds an attempt's fencing token. After InProgress, the lease is live, and
// resending the claim returns the token. After InDoubt, only Lookup returns it, which needs an API
// key with the read scope.
func (c *Client) releaseIfHolder(ctx context.Context, e *Event, s claimSettings, attemptID string, decision Decision) *Error {
	g := Grant{Consumer: e.Consumer, EventID: e.ID, AttemptID: attemptID}
	if decision == InProgress {
		s.attemptID, s.wait, s.failClosed = g.AttemptID, 0, true
		repeated, err := c.requests.claimUnbatched(ctx, e, s, nil)
		if err != nil {
			return err
		}
		decision, g.Fence, g.Takeover = repeated.Decision, repeated.Grant.Fence, repeated.Grant.Takeover
	}
	if decision == InDoubt {
		record, err := c.lookup(ctx, e.Consumer, e.ID)
		if err != nil || record.AttemptID != g.AttemptID {
			return err
		}
		g.Fence, g.Takeover = record.Fence, record.Takeover
	}
	// Do not release a grant that took over an expired lease. The next grant would then report only
	// the release, and its handler would not learn that an earlier attempt may have run.
	if g.Fence == 0 || g.Takeover == LeaseLapsed {
		return nil
	}
	return c.release(ctx, &g)
}

// withdrawal returns a function that repeats a failed claim in the background and releases any
// resulting grant, if the retry budget allows. A Lookup would not be enough, because it could reach
// the server before the original request and find nothing. After the release, the server rejects
// the original request if it still arrives.
func (c *Client) withdrawal(e *Event, s claimSettings, cause Error) func() {
	s.wait, s.failClosed = 0, true // no handler will run, so the server must not journal an unprotected run
	call := c.requests.newClaimCall(e, &s, nil)
	withdraw := func() {
		ctx, cancel := context.WithTimeout(context.Background(), releaseTimeout)
		defer cancel()
		if err := errorOf(c.requests.claims.Do(ctx, call)); err != nil {
			c.log.WarnContext(ctx, "warifu: an abandoned claim may still be granted", "consumer", call.Item.request.GetConsumer(), "error", err)
		} else if g := orphanedGrant(call); g != nil {
			_ = c.releaseUnused(ctx, g, true) // releaseUnused logs the error
		}
	}
	return func() {
		if c.requests.retrier.Budget.Spend(cause.Op, cause.Code) {
			c.background.Go(withdraw)
		}
	}
}
