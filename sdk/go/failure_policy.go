package warifu

import (
	"cmp"
	"context"
	"errors"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/memory"
)

// What becomes of a claim. The server answers it; where nobody can be asked and the
// failure policy in force is FAIL_OPEN, this client does: from what it remembers,
// from what it holds itself, or with a run that is journaled and nobody protects.

// unasked reports whether an error is an outage: the server is unreachable, or it
// reports that its store is. Only an outage fails open or opens the circuit breaker.
// Every other reason is a refusal, including those that a newer server adds.
func unasked(e *Error) bool {
	return errors.Is(e.kind, ErrUnavailable) &&
		(e.Reason == "" || e.Reason == "STORE_UNAVAILABLE" || e.Reason == "OUTCOME_UNKNOWN")
}

// barred reports whether the client knows that the event must not run unprotected.
func (c *Client) barred(e *Event, s *claimSettings) bool {
	_, _, denied := c.denied.Held(keyOf(e.Consumer, e.ID), time.Now())
	return denied || s.known || c.pending.find(e) != nil
}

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

func join(message, more string) string {
	if message == "" {
		return more
	}
	return message + "; " + more
}

// recall answers from what this client knows by itself.
func (c *Client) recall(e *Event, attempt string, policy *Policy) (Claim, bool) {
	// A run is journaled and cached before its hold ends, so the hold is read first.
	by, left, held := c.holding.Held(keyOf(e.Consumer, e.ID), time.Now())
	run, finished := c.unprotected.journal.Finished(e.Consumer, e.ID)
	kept, found := c.memory.find(e, policy)
	if finished && (run.Completion.Omitted == 0 || found != memory.Same) { // the cache may have an omitted body
		return replayRun(&run, e, attempt, policy), true
	}
	switch found {
	case memory.Same:
		return Claim{
			Decision: Duplicate, Accepted: true, Local: true, Stored: kept.stored.clone(), OwnAttempt: kept.attempt == attempt,
		}, true
	case memory.Other:
		return Claim{Decision: Mismatch, Local: true}, true
	case memory.None:
	}
	if !held || by == attempt {
		return Claim{}, false
	}
	return Claim{Decision: InProgress, Local: true, RetryAfter: min(left, heldRetryAfter)}, true
}

// knows reports whether the event is cached as completed, or held by another attempt.
func (c *Client) knows(e *Event, attempt string, policy *Policy) bool {
	if _, found := c.memory.find(e, policy); found != memory.None {
		return true
	}
	by, _, ok := c.holding.Held(keyOf(e.Consumer, e.ID), time.Now())
	return ok && by != attempt
}

// heldRetryAfter is when to come back for an event that this client is working on
// itself, at most: most end long before their lease does.
const heldRetryAfter = 5 * time.Second

// note keeps what an answer tells of an event of a consumer that is FAIL_OPEN, or may
// turn out to be.
func (c *Client) note(e *Event, attempt string, record *warifuv1.Completion, policy *Policy, answer *Claim) {
	switch answer.Decision {
	case Duplicate:
		if !answer.OwnAttempt {
			attempt = "" // another's, which nobody told
		}
		c.memory.put(keyOf(e.Consumer, e.ID), memoryDigests(e.Digests), windowOf(policy), 0, attempt, &answer.Stored)
	case Granted:
		c.denied.Drop(keyOf(e.Consumer, e.ID), "")
		if answer.Grant.Recorded {
			stored := storedOf(record)
			c.memory.put(keyOf(e.Consumer, e.ID), memoryDigests(e.Digests), windowOf(policy), 0, attempt, &stored)
			return
		}
		h := newInHand(e, attempt, policy)
		answer.Grant.held = h
		c.holding.Add(h.key(), attempt, answer.Grant.LeaseUntil)
	case InProgress:
		// The reply does not include the end of the lease, so assume a whole one.
		lease := max(answer.RetryAfter, cmp.Or(policy.LeaseDefault, leaseUnknown))
		c.denied.Add(keyOf(e.Consumer, e.ID), "", time.Now().Add(lease))
	case Mismatch, InDoubt, TooOld:
		c.denied.Add(keyOf(e.Consumer, e.ID), "", time.Now().Add(windowOf(policy)))
	case Unprotected, Undecided:
	}
}
