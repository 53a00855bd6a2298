package warifu

import (
	"context"
	"errors"
	"slices"
	"time"
	"uuid"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/progress"
)

// decide gets a claim's decision from the journal if the event has an unreconciled run, and
// otherwise from the server. If the server cannot decide, the failure policy applies.
func (c *Client) decide(ctx context.Context, e *Event, s claimSettings, record *warifuv1.Completion, result *Claim) *Error {
	if s.attemptID == "" {
		s.attemptID = uuid.New().String() // never one that an earlier decision of the same call abandoned
	}
	entry := c.policies.use(e.Consumer)
	policy := c.policies.current(entry)
	s.failClosed = c.policies.clientPolicy == FailClosed
	if c.decideFromJournal(e, s.attemptID, policy, result) {
		return nil
	}
	if policy.OnUnavailable == FailOpen {
		// If this client would refuse to run the event unprotected, ask the server to fail closed
		// too. It would otherwise journal a run that never happens.
		s.failClosed = s.failClosed || c.local.knownLocally(e, s.attemptID, policy) || c.mustFailClosed(e, &s) || c.unprotected.unwritable.Load()
	}
	err := c.requests.claim(ctx, e, s, record, result)
	unanswered := mayBeGranted(result, err)
	if err == nil && s.wait == 0 && result.exceededBatchBudget() {
		*result = c.fetchOmittedResult(ctx, e, s, record, *result)
	}
	undecided := err != nil || result.Decision == Unprotected
	if undecided {
		*result, err = c.applyFailurePolicy(ctx, e, &s, record, c.policies.currentAfterFetch(ctx, entry), err)
	}
	switch {
	case !unanswered || !s.generatedID || record != nil:
	case result.Decision == Granted, result.Decision == Unprotected:
		result.Grant.unanswered = true // Client.release abandons the attempt if it has no effect
	default:
		c.abandonClaim(e, s.attemptID, err != nil && s.wait != 0)
	}
	if undecided {
		return err
	}
	// The policy may have arrived while the claim was in flight.
	policy = c.policies.current(entry)
	// Another delivery may have failed open while this claim was in flight.
	if result.Decision == Granted && c.unprotected.unreconciled.Load() > 0 {
		if unused := result.Grant; c.decideFromJournal(e, s.attemptID, policy, result) {
			if !unused.Recorded {
				_ = c.releaseUnused(ctx, &unused, s.generatedID) // releaseUnused logs the error
			}
			return nil
		}
	}
	if policy.OnUnavailable == FailOpen || c.policies.awaitingPolicy(entry) {
		c.local.cacheDecision(e, s.attemptID, record, policy, result)
	}
	return nil
}

// mayBeGranted reports whether a try of the claim may get a grant that nobody receives, now or once
// it arrives. It also clears result.resent, which callers must not see.
func mayBeGranted(result *Claim, err *Error) bool {
	resent := result.resent
	result.resent = false
	switch {
	case err != nil:
		return !err.NotApplied
	case result.Decision == Duplicate:
		return false
	case result.Decision == InDoubt && result.doubt == nil: // the attempt in doubt may be its own, if a proxy resent it
		return true
	}
	return resent || result.Decision == Unprotected
}

// applyFailurePolicy handles a claim that failed with claimErr. A nil claimErr means that the server
// returned UNPROTECTED.
func (c *Client) applyFailurePolicy(
	ctx context.Context, e *Event, s *claimSettings, record *warifuv1.Completion, policy *Policy, claimErr *Error,
) (Claim, *Error) {
	closed := policy.OnUnavailable == FailClosed
	switch {
	case claimErr == nil && closed && (c.policies.clientPolicy == FailClosed || policy.Version != ""):
		// The server failed open, but the client's own setting or its fetched policy (one with a
		// Version) says to fail closed. The stricter policy wins.
		claimErr = &Error{Op: opClaim, kind: ErrUnavailable, Message: "the store is unavailable and this client fails closed"}
	case claimErr == nil:
		claimErr = &Error{Op: opClaim, kind: ErrUnavailable, Message: "the store is unavailable"}
		return c.failOpen(ctx, e, s, record, policy, claimErr)
	case !closed && isOutage(claimErr) && ctx.Err() == nil:
		return c.failOpen(ctx, e, s, record, policy, claimErr)
	}
	return failClosed(policy, claimErr)
}

// failOpen decides a claim locally during an outage. It journals and grants an unprotected run,
// unless the client already knows the event. If it cannot, it fails closed with claimErr.
//
// The run keeps the claim's attempt ID. If the server did grant the claim and the response was
// lost, reconciliation therefore completes that grant.
func (c *Client) failOpen(
	ctx context.Context, e *Event, s *claimSettings, record *warifuv1.Completion, policy *Policy, claimErr *Error,
) (Claim, *Error) {
	if result, ok := c.decideLocally(e, s.attemptID, policy); ok {
		return result, nil
	}
	if active := c.unprotected.find(runKey{keyOf(e.Consumer, e.ID), s.attemptID}); active != nil { // this attempt already has a run
		if record != nil {
			return Claim{Decision: Unprotected}, nil // the call that started the run will end it
		}
		return Claim{Decision: Unprotected, Grant: active.grant()}, nil
	}
	if c.mustFailClosed(e, s) {
		claimErr.OnUnavailable, claimErr.Message = FailClosed, joinMessages(claimErr.Message, "not failing open because this client has already seen the event")
		return failClosed(policy, claimErr)
	}
	active := newActiveGrant(e, s.attemptID, policy)
	c.local.leases.Add(active.key(), s.attemptID, time.Now().Add(active.holdMax)) // best effort: the table may be full
	if result, ok := c.decideLocally(e, s.attemptID, policy); ok {                // a concurrent delivery won the race
		c.local.leases.Drop(active.key(), s.attemptID)
		return result, nil
	}
	active, err := c.unprotected.begin(ctx, active)
	if err != nil {
		c.local.leases.Drop(keyOf(e.Consumer, e.ID), s.attemptID)
		claimErr.OnUnavailable, claimErr.Message = FailClosed, joinMessages(claimErr.Message, err.Error())
		claimErr.cause = errors.Join(claimErr.cause, err)
		return failClosed(policy, claimErr)
	}
	if record == nil {
		return Claim{Decision: Unprotected, Grant: active.grant()}, nil
	}
	// This is Client.Record, which claims and completes in one call. Its caller never reports
	// whether the side effect happened, so end the run with an unknown outcome.
	g := active.grant()
	c.endRunUnknown(&g)
	return Claim{Decision: Unprotected}, nil
}

// failClosed returns err, annotated with the failure policy that applied.
func failClosed(policy *Policy, err *Error) (Claim, *Error) {
	if errors.Is(err.kind, ErrUnavailable) && err.OnUnavailable == AsDeclared {
		err.OnUnavailable = FailClosed
		if isOutage(err) {
			err.OnUnavailable = policy.OnUnavailable
		}
	}
	return Claim{}, err
}

// mustFailClosed reports whether the event must not run unprotected, because this client has
// already run it or the server recently declined to grant it.
func (c *Client) mustFailClosed(e *Event, s *claimSettings) bool {
	_, _, denied := c.local.denied.Held(keyOf(e.Consumer, e.ID), time.Now())
	return denied || s.alreadyRan || c.pending.find(e) != nil
}

func (c *Claim) exceededBatchBudget() bool {
	return c.Stored.Omitted == BatchBudget ||
		slices.ContainsFunc(c.steps, func(s progress.Step) bool { return Omission(s.Omitted) == BatchBudget })
}

// fetchOmittedResult repeats a claim unbatched, because the result of the event or of a step did not fit
// in the batch response. If that fails, it returns the original decision without the result. It
// returns a grant if the record has meanwhile expired or been removed by an operator.
func (c *Client) fetchOmittedResult(ctx context.Context, e *Event, s claimSettings, record *warifuv1.Completion, partial Claim) Claim {
	s.failClosed = true // the event has run, so it must not fail open
	full, err := c.requests.claimUnbatched(ctx, e, s, record)
	if mayBeGranted(&full, err) && full.Decision != Granted && partial.Decision != Granted && s.generatedID && record == nil {
		c.abandonClaim(e, s.attemptID, err != nil)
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
