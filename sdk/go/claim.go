package warifu

import (
	"context"
	"errors"
	"time"
	"uuid"

	"go.opentelemetry.io/otel/trace"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// Claim requests permission to process an event. Every decision, not only Granted, is
// returned with a nil error. If the error is not nil, do not process the event. After
// Granted, call [Client.Complete] or [Client.Release]. [Client.Do] does this for you.
//
// If the server or its store is unavailable and the failure policy is FAIL_OPEN, the
// client decides locally. It returns Duplicate or Mismatch for an event in its cache
// of completions, and InProgress for an event it is processing. Otherwise it returns
// Unprotected, with a grant that has no lease or fencing token.
//
// For an unprotected grant, call Complete to journal that the work finished, or
// Release to journal that nothing happened. The client reconciles the journal when the
// server recovers. Until then, it decides claims for those events from the journal,
// whatever the failure policy is by then.
//
// Without Complete, Release or [Client.Extend], an unprotected grant expires when its
// lease would have, but not before the consumer's default lease. The client then journals
// a run that may have happened. Once that is reconciled, the server decides the event's claims.
// The client still accepts a late Complete or Release, for up to 16,384 expired grants.
func (c *Client) Claim(ctx context.Context, e Event, opts ...ClaimOption) (Claim, error) {
	if c.observer != nil {
		return c.claimObserved(ctx, &e, opts), nil
	}
	if !c.gate.enter() {
		return Claim{}, closedError(opClaim)
	}
	defer c.gate.exit()
	var result Claim
	s := newClaimSettings(opts)
	err := c.claimOrRecover(ctx, &e, s, &result)
	if result.Decision == Unprotected {
		c.startExpiry(&result.Grant, s.lease)
	}
	return result, err.orNil()
}

// Record claims an event and, if the claim is granted, completes it in the same
// durable write and sets Grant.Recorded. Call it before the side effect for
// at-most-once processing. Calling it afterwards detects a repeated effect but does
// not prevent it.
//
// If the claim fails open, Record returns Unprotected without a grant. The client
// cannot know whether the effect happened, so it journals a run that may have
// happened. Reconciliation never treats such a run as a completion. To have the
// completion stored after an outage, use Claim and Complete instead.
func (c *Client) Record(ctx context.Context, e Event, done Completion, opts ...ClaimOption) (Claim, error) {
	if c.observer != nil {
		return c.recordObserved(ctx, &e, &done, opts), nil
	}
	if !c.gate.enter() {
		return Claim{}, closedError(opClaim)
	}
	defer c.gate.exit()
	s := newClaimSettings(opts)
	if s.generatedID {
		s.attemptID = uuid.New().String() // both claims are one attempt, which is never abandoned
	}
	var result Claim
	err := c.claim(ctx, &e, s, done.message(false), &result)
	if tooLarge(err, &done) {
		err = c.claim(ctx, &e, s, done.message(true), &result)
	}
	return result, err.orNil()
}

// claim is the common path of Do, Claim and Record. record is the completion that Record sends with
// the claim, and otherwise nil. claim fills in *result, which stays empty after an error. Returning
// a Claim by value through every layer would cost copies and cache misses.
func (c *Client) claim(ctx context.Context, e *Event, s claimSettings, record *warifuv1.Completion, result *Claim) *Error {
	if err := checkClaim(e, &s, record); err != nil {
		return err
	}
	ctx, span := c.startSpan(ctx, opClaim, e.Consumer)
	// Each claim carries its trace ID, because a batch has only one traceparent header.
	if s.worker = c.worker; s.traceID == "" {
		s.traceID = traceText(trace.SpanContextFromContext(ctx).TraceID())
	}
	err := c.claimWithAbandoned(ctx, e, s, record, result)
	span.endClaim(result, err)
	return err
}

// claimWithAbandoned claims an event whose lease may belong to an attempt that this client gave up
// without an effect. If the event is in progress or in doubt, it releases such attempts and claims
// again. Claiming first avoids extra requests during an outage.
func (c *Client) claimWithAbandoned(ctx context.Context, e *Event, s claimSettings, record *warifuv1.Completion, result *Claim) *Error {
	if err := c.deliverSteps(ctx, e.Consumer, e.ID); err != nil {
		return failedClosed(err)
	}
	attempts, unreleased := c.abandoned.find(e), c.releases.find(e)
	first := s
	if attempts != nil || unreleased != nil {
		first.wait = 0 // waiting is pointless, because such an attempt never finishes
	}
	err := c.claimWithPending(ctx, e, first, record, result)
	decision := result.Decision
	if err != nil || result.Local || decision != InProgress && decision != InDoubt {
		return err
	}
	if decision == InDoubt {
		attempts = c.abandoned.find(e) // the attempt in doubt may be the one that just got this answer
	}
	if attempts == nil && unreleased == nil {
		return nil
	}
	s.alreadyRan, *result = true, Claim{}
	if err := c.releaseGivenUp(ctx, attempts, unreleased); temporary(err) && decision == InDoubt {
		return failedClosed(err) // the doubt may be this client's own, so do not report it
	}
	return c.claimWithPending(ctx, e, s, record, result)
}

// failedClosed returns the error for a claim that was not sent, because a call that must precede it has failed.
func failedClosed(before *Error) *Error {
	failed := *before
	failed.Op, failed.NotApplied, failed.OnUnavailable = opClaim, true, FailClosed
	return &failed
}

func (c *Client) releaseGivenUp(ctx context.Context, attempts []*abandonedAttempt, unreleased *pendingCompletion) *Error {
	if unreleased != nil {
		if err := c.releases.deliver(ctx, unreleased); err != nil {
			return err
		}
	}
	return c.abandoned.sendAll(ctx, attempts, false)
}

// claimWithPending decides a claim. If this client has finished the event but the server has not
// acknowledged the completion, it resends that completion instead of returning a grant.
func (c *Client) claimWithPending(ctx context.Context, e *Event, s claimSettings, record *warifuv1.Completion, result *Claim) *Error {
	p := c.pending.find(e)
	// Claim normally if nothing is pending, or if Do is still sending it under a live lease.
	if p == nil || !p.retained() && time.Now().Before(p.grant.LeaseUntil) {
		err := c.decide(ctx, e, s, record, result)
		if err != nil || result.Decision != Granted || result.Grant.Recorded {
			return err
		}
		// Return the grant unless a pending completion belongs to the same record. A grant with a
		// different fencing token and no takeover means that the event has a new record.
		if p = c.pending.find(e); p == nil || result.Grant.Takeover == NoTakeover && result.Grant.Fence != p.grant.Fence {
			return nil
		}
		// An earlier attempt of this client finished the work, but its lease expired while this
		// claim was in flight. Use the new grant to store that attempt's completion.
		p.grant, *result = result.Grant, Claim{}
		c.pending.enqueue(p)
	}
	err := errorOf(c.requests.conn.Admit(opClaim))
	if err == nil {
		err = c.pending.deliver(ctx, p)
	}
	if err != nil {
		if errors.Is(err.kind, ErrUnavailable) {
			err.OnUnavailable = FailClosed
		}
		return err
	}
	s.alreadyRan = true
	return c.decide(ctx, e, s, record, result)
}
