package warifu

import (
	"context"
	"errors"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// What becomes of a claim. The server answers it; where nobody can be asked and the
// failure policy in force is FAIL_OPEN, this client does: from what it remembers,
// from what it holds itself, or with a run that is journaled and nobody protects.

// decide asks the server, or answers in its place.
func (c *Client) decide(ctx context.Context, e *Event, s claimSettings, record *warifuv1.Completion, answer *Claim) *Error {
	k := c.policies.use(e.Consumer)
	policy := c.policies.inForce(k)
	s.closed = c.policies.client == FailClosed
	if c.journaled(e, s.attemptID, policy, answer) {
		return nil
	}
	if policy.OnUnavailable == FailOpen {
		// Where there will be no run, the server is not to journal one either.
		s.closed = s.closed || c.knows(e, s.attemptID, policy) || c.barred(e, &s) || c.unprotected.closed.Load()
	}
	err := c.ask(ctx, e, s, record, answer)
	if err == nil && s.wait == 0 && answer.Stored.Omitted == BatchBudget {
		*answer = c.fetch(ctx, e, s, record, *answer)
	}
	if err != nil || answer.Decision == Unprotected {
		*answer, err = c.unanswered(ctx, e, &s, record, c.policies.settled(ctx, k), err)
		return err
	}
	// The policy may have come with the answer, as with a consumer's first claim.
	policy = c.policies.inForce(k)
	// Another delivery may have failed open while this claim was in flight.
	if answer.Decision == Granted && c.unprotected.unsettled.Load() > 0 {
		if unused := answer.Grant; c.journaled(e, s.attemptID, policy, answer) {
			if !unused.Recorded {
				_ = c.giveBack(ctx, &unused, s.ours) // logged there
			}
			return nil
		}
	}
	if policy.OnUnavailable == FailOpen || c.policies.learning(k) {
		c.note(e, s.attemptID, record, policy, answer)
	}
	return nil
}

// unanswered is what becomes of a claim that has no answer, for a reason, or which
// the server answered with UNPROTECTED.
func (c *Client) unanswered(
	ctx context.Context, e *Event, s *claimSettings, record *warifuv1.Completion, policy *Policy, why *Error,
) (Claim, *Error) {
	closed := policy.OnUnavailable == FailClosed
	switch {
	case why == nil && closed && (c.policies.client == FailClosed || policy.Version != ""):
		// A server that does not know on_unavailable, or goes by another policy than
		// the one it told: a client is never looser than that.
		why = &Error{Op: opClaim, kind: ErrUnavailable, Message: "the store is unavailable and this client fails closed"}
	case why == nil:
		why = &Error{Op: opClaim, kind: ErrUnavailable, Message: "the store is unavailable"}
		return c.failOpen(ctx, e, s, record, policy, why)
	case !closed && unasked(why) && ctx.Err() == nil:
		return c.failOpen(ctx, e, s, record, policy, why)
	}
	return c.failClosed(e, *s, record, policy, why)
}

// failOpen answers a claim that nobody else could answer; why is how that was
// found, and the error where there is no room to journal the run.
//
// The attempt may have been granted without anybody knowing. It runs under the same
// attempt ID: to reconcile the record's own attempt completes it.
func (c *Client) failOpen(
	ctx context.Context, e *Event, s *claimSettings, record *warifuv1.Completion, policy *Policy, why *Error,
) (Claim, *Error) {
	if answer, ok := c.recall(e, s.attemptID, policy); ok {
		return answer, nil
	}
	if h := c.unprotected.find(runKey{keyOf(e.Consumer, e.ID), s.attemptID}); h != nil { // asked again
		if record != nil {
			return Claim{Decision: Unprotected}, nil // whoever runs says what becomes of it
		}
		return Claim{Decision: Unprotected, Grant: h.grant()}, nil
	}
	if c.barred(e, s) {
		why.OnUnavailable, why.Message = FailClosed, join(why.Message, "not failing open because this client has already seen the event")
		return c.failClosed(e, *s, record, policy, why)
	}
	h := newInHand(e, s.attemptID, policy)
	c.holding.Add(h.key(), s.attemptID, time.Now().Add(h.holdMax)) // where it is full, the key is not tracked
	if answer, ok := c.recall(e, s.attemptID, policy); ok {        // another delivery was first, or just done
		c.holding.Drop(h.key(), s.attemptID)
		return answer, nil
	}
	h, err := c.unprotected.begin(ctx, h, e)
	if err != nil {
		c.holding.Drop(keyOf(e.Consumer, e.ID), s.attemptID)
		why.OnUnavailable, why.Message = FailClosed, join(why.Message, err.Error())
		why.cause = errors.Join(why.cause, err)
		return c.failClosed(e, *s, record, policy, why)
	}
	if record == nil {
		return Claim{Decision: Unprotected, Grant: h.grant()}, nil
	}
	// Whether the effect comes before or after a Record is known to its caller
	// alone, who has said all there is to say: it may have run.
	g := h.grant()
	c.endUnknown(&g)
	return Claim{Decision: Unprotected}, nil
}

// failClosed says what holds beside an error.
func (c *Client) failClosed(e *Event, s claimSettings, record *warifuv1.Completion, policy *Policy, err *Error) (Claim, *Error) {
	if errors.Is(err.kind, ErrUnavailable) && err.OnUnavailable == AsDeclared {
		err.OnUnavailable = FailClosed
		if unasked(err) {
			err.OnUnavailable = policy.OnUnavailable
		}
	}
	if s.wait != 0 {
		c.leave(e, s, record, err)
	}
	return Claim{}, err
}

// barred reports whether the client knows that the event must not run unprotected.
func (c *Client) barred(e *Event, s *claimSettings) bool {
	_, _, denied := c.denied.Held(keyOf(e.Consumer, e.ID), time.Now())
	return denied || s.known || c.pending.find(e) != nil
}

// fetch asks alone for a duplicate whose body did not fit into a common reply.
// When it cannot be had, the answer stands without it. When the record has
// expired or was forgotten in between, the event is this attempt's to act on.
func (c *Client) fetch(ctx context.Context, e *Event, s claimSettings, record *warifuv1.Completion, without Claim) Claim {
	s.closed = true // it is done: no server is to say UNPROTECTED
	full, err := c.claimAlone(ctx, e, s, record)
	if err != nil {
		c.leave(e, s, record, err)
	}
	if err != nil || full.Decision != Duplicate && full.Decision != Granted {
		c.log.WarnContext(ctx, "warifu: failed to fetch a stored result", "consumer", e.Consumer, "error", err)
		return without
	}
	return full
}

func join(message, more string) string {
	if message == "" {
		return more
	}
	return message + "; " + more
}
