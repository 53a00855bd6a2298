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
func (c *Client) decide(ctx context.Context, e *Event, s claimSettings, record *warifuv1.Completion, result *Claim) *Error {
	entry := c.policies.use(e.Consumer)
	policy := c.policies.current(entry)
	s.failClosed = c.policies.clientPolicy == FailClosed
	if c.decideFromJournal(e, s.attemptID, policy, result) {
		return nil
	}
	if policy.OnUnavailable == FailOpen {
		// Where there will be no run, the server is not to journal one either.
		s.failClosed = s.failClosed || c.knownLocally(e, s.attemptID, policy) || c.mustFailClosed(e, &s) || c.unprotected.unwritable.Load()
	}
	err := c.requestClaim(ctx, e, s, record, result)
	if err == nil && s.wait == 0 && result.Stored.Omitted == BatchBudget {
		*result = c.fetchOmittedResult(ctx, e, s, record, *result)
	}
	if err != nil || result.Decision == Unprotected {
		*result, err = c.applyFailurePolicy(ctx, e, &s, record, c.policies.currentAfterFetch(ctx, entry), err)
		return err
	}
	// The policy may have come with the answer, as with a consumer's first claim.
	policy = c.policies.current(entry)
	// Another delivery may have failed open while this claim was in flight.
	if result.Decision == Granted && c.unprotected.unreconciled.Load() > 0 {
		if unused := result.Grant; c.decideFromJournal(e, s.attemptID, policy, result) {
			if !unused.Recorded {
				_ = c.releaseUnused(ctx, &unused, s.generatedID) // logged there
			}
			return nil
		}
	}
	if policy.OnUnavailable == FailOpen || c.policies.awaitingPolicy(entry) {
		c.cacheDecision(e, s.attemptID, record, policy, result)
	}
	return nil
}

// applyFailurePolicy is what becomes of a claim that has no answer, for a reason, or which
// the server answered with UNPROTECTED.
func (c *Client) applyFailurePolicy(
	ctx context.Context, e *Event, s *claimSettings, record *warifuv1.Completion, policy *Policy, cause *Error,
) (Claim, *Error) {
	closed := policy.OnUnavailable == FailClosed
	switch {
	case cause == nil && closed && (c.policies.clientPolicy == FailClosed || policy.Version != ""):
		// A server that does not know on_unavailable, or goes by another policy than
		// the one it told: a client is never looser than that.
		cause = &Error{Op: opClaim, kind: ErrUnavailable, Message: "the store is unavailable and this client fails closed"}
	case cause == nil:
		cause = &Error{Op: opClaim, kind: ErrUnavailable, Message: "the store is unavailable"}
		return c.failOpen(ctx, e, s, record, policy, cause)
	case !closed && isOutage(cause) && ctx.Err() == nil:
		return c.failOpen(ctx, e, s, record, policy, cause)
	}
	return c.failClosed(e, *s, record, policy, cause)
}

// failOpen answers a claim that nobody else could answer; why is how that was
// found, and the error where there is no room to journal the run.
//
// The attempt may have been granted without anybody knowing. It runs under the same
// attempt ID: to reconcile the record's own attempt completes it.
func (c *Client) failOpen(
	ctx context.Context, e *Event, s *claimSettings, record *warifuv1.Completion, policy *Policy, cause *Error,
) (Claim, *Error) {
	if result, ok := c.decideLocally(e, s.attemptID, policy); ok {
		return result, nil
	}
	if active := c.unprotected.find(runKey{keyOf(e.Consumer, e.ID), s.attemptID}); active != nil { // asked again
		if record != nil {
			return Claim{Decision: Unprotected}, nil // whoever runs says what becomes of it
		}
		return Claim{Decision: Unprotected, Grant: active.grant()}, nil
	}
	if c.mustFailClosed(e, s) {
		cause.OnUnavailable, cause.Message = FailClosed, joinMessages(cause.Message, "not failing open because this client has already seen the event")
		return c.failClosed(e, *s, record, policy, cause)
	}
	active := newActiveGrant(e, s.attemptID, policy)
	c.leases.Add(active.key(), s.attemptID, time.Now().Add(active.holdMax)) // where it is full, the key is not tracked
	if result, ok := c.decideLocally(e, s.attemptID, policy); ok {          // another delivery was first, or just done
		c.leases.Drop(active.key(), s.attemptID)
		return result, nil
	}
	active, err := c.unprotected.begin(ctx, active, e)
	if err != nil {
		c.leases.Drop(keyOf(e.Consumer, e.ID), s.attemptID)
		cause.OnUnavailable, cause.Message = FailClosed, joinMessages(cause.Message, err.Error())
		cause.cause = errors.Join(cause.cause, err)
		return c.failClosed(e, *s, record, policy, cause)
	}
	if record == nil {
		return Claim{Decision: Unprotected, Grant: active.grant()}, nil
	}
	// Whether the effect comes before or after a Record is known to its caller
	// alone, who has said all there is to say: it may have run.
	g := active.grant()
	c.endRunUnknown(&g)
	return Claim{Decision: Unprotected}, nil
}

// failClosed says what holds beside an error.
func (c *Client) failClosed(e *Event, s claimSettings, record *warifuv1.Completion, policy *Policy, err *Error) (Claim, *Error) {
	if errors.Is(err.kind, ErrUnavailable) && err.OnUnavailable == AsDeclared {
		err.OnUnavailable = FailClosed
		if isOutage(err) {
			err.OnUnavailable = policy.OnUnavailable
		}
	}
	if s.wait != 0 {
		c.withdrawIfUnknown(e, s, record, err)
	}
	return Claim{}, err
}

// mustFailClosed reports whether the client knows that the event must not run unprotected.
func (c *Client) mustFailClosed(e *Event, s *claimSettings) bool {
	_, _, denied := c.denied.Held(keyOf(e.Consumer, e.ID), time.Now())
	return denied || s.alreadyRan || c.pending.find(e) != nil
}

// fetchOmittedResult asks alone for a duplicate whose body did not fit into a common reply.
// When it cannot be had, the answer stands without it. When the record has
// expired or was forgotten in between, the event is this attempt's to act on.
func (c *Client) fetchOmittedResult(ctx context.Context, e *Event, s claimSettings, record *warifuv1.Completion, partial Claim) Claim {
	s.failClosed = true // it is done: no server is to say UNPROTECTED
	full, err := c.claimUnbatched(ctx, e, s, record)
	if err != nil {
		c.withdrawIfUnknown(e, s, record, err)
	}
	if err != nil || full.Decision != Duplicate && full.Decision != Granted {
		c.log.WarnContext(ctx, "warifu: failed to fetch a stored result", "consumer", e.Consumer, "error", err)
		return partial
	}
	return full
}

func joinMessages(message, more string) string {
	if message == "" {
		return more
	}
	return message + "; " + more
}
