package warifu

import (
	"bytes"
	"cmp"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/holding"
	"github.com/warifu/warifu/sdk/go/internal/memory"
	"github.com/warifu/warifu/sdk/go/internal/runs"
)

// policyRetryAfter is when to retry a claim whose decision needs the consumer's policy.
const policyRetryAfter = time.Second

// heldRetryAfter is when to come back for an event that this client is working on
// itself, at most: most end long before their lease does.
const heldRetryAfter = 5 * time.Second

// journaled decides a claim for an event with an unreconciled run, which the server
// would grant again. The failure policy does not matter: it may have changed since
// the run, or not be known yet.
func (c *Client) journaled(e *Event, attempt string, policy *Policy, answer *Claim) bool {
	if !c.unprotected.waiting(keyOf(e.Consumer, e.ID)) {
		return false
	}
	local, ok := c.recall(e, attempt, policy)
	if ok {
		*answer = local
	}
	return ok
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

// replayRun decides a claim from a finished run of its event.
func replayRun(run *runs.Entry, e *Event, attempt string, policy *Policy) Claim {
	ran, given := digestsOfRun(run), memoryDigests(e.Digests)
	switch {
	case memory.Agree(ran, given, policy.AcceptNoCommonScheme):
		stored := storedOf(completionOf(run.Completion))
		return Claim{Decision: Duplicate, Accepted: true, Local: true, Stored: stored.clone(), OwnAttempt: run.AttemptID == attempt}
	case policy.Version == "" && memory.Agree(ran, given, true):
		// Mismatch would dead-letter an event that the policy may accept.
		return Claim{Decision: InProgress, Local: true, RetryAfter: policyRetryAfter}
	}
	return Claim{Decision: Mismatch, Local: true}
}

// knows reports whether the event is cached as completed, or held by another attempt.
func (c *Client) knows(e *Event, attempt string, policy *Policy) bool {
	if _, found := c.memory.find(e, policy); found != memory.None {
		return true
	}
	by, _, ok := c.holding.Held(keyOf(e.Consumer, e.ID), time.Now())
	return ok && by != attempt
}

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

// inHand is what is kept beside the grant of an event whose consumer is FAIL_OPEN, or
// may turn out to be, to be able to remember its completion. It does not change.
type inHand struct {
	consumer, eventID, attempt string
	digests                    []memory.Digest
	window, holdMax            time.Duration
	resultMax                  int // 0: unknown
}

func newInHand(e *Event, attempt string, p *Policy) *inHand {
	h := &inHand{
		consumer: e.Consumer, eventID: e.ID, attempt: attempt, window: windowOf(p), holdMax: p.HoldMax, resultMax: p.ResultBytesMax,
	}
	setDefault(&h.holdMax, holdUnknown)
	h.digests = memoryDigests(e.Digests)
	for i := range h.digests { // nothing of them is the caller's memory
		h.digests[i].Value = bytes.Clone(h.digests[i].Value)
	}
	return h
}

func (h *inHand) key() holding.Key { return keyOf(h.consumer, h.eventID) }

func (h *inHand) run() runKey { return runKey{h.key(), h.attempt} }

// grant is the grant of an unprotected run.
func (h *inHand) grant() Grant {
	return Grant{Consumer: h.consumer, EventID: h.eventID, AttemptID: h.attempt, Unprotected: true, held: h}
}

// done remembers the completion of a held event and lets go of it, in this order:
// there is no moment at which it looks new. Without an outcome it only lets go.
func (c *Client) done(h *inHand, s *Stored) {
	if s != nil {
		c.memory.put(h.key(), h.digests, h.window, 0, h.attempt, s)
	}
	c.holding.Drop(h.key(), h.attempt)
}

func digestsOfRun(run *runs.Entry) []memory.Digest {
	digests := make([]memory.Digest, len(run.Digests))
	for i := range run.Digests {
		digests[i] = memory.Digest(run.Digests[i])
	}
	return digests
}
