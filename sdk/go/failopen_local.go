package warifu

import (
	"bytes"
	"cmp"
	"errors"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/eventcache"
	"github.com/warifu/warifu/sdk/go/internal/leases"
	"github.com/warifu/warifu/sdk/go/internal/runjournal"
)

// While it fails open, the client still deduplicates the events that it knows about. It uses its
// journal of unprotected runs, a cache of completed events, and a table of the leases that its own
// handlers hold.

// policyRetryAfter is the retry delay for a claim that needs a policy that is not fetched yet.
const policyRetryAfter = time.Second

// heldRetryAfter caps RetryAfter for an event that this client is processing, because most handlers
// finish long before their lease expires.
const heldRetryAfter = 5 * time.Second

// localState is what the client remembers of the server's decisions.
type localState struct {
	// completed detects duplicates during an outage. It covers consumers whose policy is FAIL_OPEN or
	// not yet known.
	completed *eventcache.Cache[*cachedCompletion]
	leases    *leases.Table
	denied    *leases.Table // events that must not fail open, because the server recently declined to grant them
}

func newLocalState(cacheBytes int64) (*localState, error) {
	completed, cacheErr := eventcache.New[*cachedCompletion](cacheBytes, time.Now)
	held, heldErr := leases.New(time.Now)
	denied, deniedErr := leases.New(time.Now)
	return &localState{completed, held, denied}, errors.Join(cacheErr, heldErr, deniedErr)
}

// decideFromJournal decides a claim locally if the journal holds a run of the event that is not
// reconciled yet. The server does not know of that run, so it would grant the event and the handler
// would run twice. This applies whatever the policy now says about failing open: the policy may
// have changed since the run, or may not be fetched yet.
func (c *Client) decideFromJournal(e *Event, attempt string, policy *Policy, result *Claim) bool {
	if !c.unprotected.hasUnreconciled(keyOf(e.Consumer, e.ID)) {
		return false
	}
	local, ok := c.decideLocally(e, attempt, policy)
	if ok {
		*result = local
	}
	return ok
}

// decideLocally decides a claim from the journal, the cache and the client's own leases. It returns
// false if none of them knows the event.
func (c *Client) decideLocally(e *Event, attempt string, policy *Policy) (Claim, bool) {
	// Read the lease first. When a handler finishes, its result is journaled and cached, and then
	// its lease is dropped. If the lease were read last, all of that could happen between the
	// reads, and the event would look new.
	holder, left, held := c.local.leases.Held(keyOf(e.Consumer, e.ID), time.Now())
	run, finished := c.unprotected.journal.Finished(e.Consumer, e.ID)
	cached, found := c.local.findCompletion(e, policy)
	if finished && (run.Completion.Omitted == 0 || found != eventcache.Match) { // the cache may have a body that the journal omitted
		return replayRun(&run, e, attempt, policy), true
	}
	switch found {
	case eventcache.Match:
		return Claim{
			Decision: Duplicate, Accepted: true, Local: true, Stored: cached.stored.clone(), OwnAttempt: cached.attempt == attempt,
		}, true
	case eventcache.Mismatch:
		return Claim{Decision: Mismatch, Local: true}, true
	case eventcache.Miss:
	}
	if !held || holder == attempt {
		return Claim{}, false
	}
	return Claim{Decision: InProgress, Local: true, RetryAfter: min(left, heldRetryAfter)}, true
}

// replayRun decides a claim from a finished run of its event.
func replayRun(run *runjournal.Entry, e *Event, attempt string, policy *Policy) Claim {
	ran, given := digestsOfRun(run), cacheDigests(e.Digests)
	switch {
	case eventcache.Agree(ran, given, policy.AcceptNoCommonScheme):
		stored := storedOf(completionOf(run.Completion))
		return Claim{Decision: Duplicate, Accepted: true, Local: true, Stored: stored.clone(), OwnAttempt: run.AttemptID == attempt}
	case policy.Version == "" && eventcache.Agree(ran, given, true):
		// The run's digests and the claim's have no hash scheme in common, so they cannot be
		// compared. The policy says whether that counts as a match. It is not fetched yet, so ask
		// for a retry.
		return Claim{Decision: InProgress, Local: true, RetryAfter: policyRetryAfter}
	}
	return Claim{Decision: Mismatch, Local: true}
}

// knownLocally reports whether the event is cached as completed, or held by another attempt.
func (l *localState) knownLocally(e *Event, attempt string, policy *Policy) bool {
	if _, found := l.findCompletion(e, policy); found != eventcache.Miss {
		return true
	}
	holder, _, ok := l.leases.Held(keyOf(e.Consumer, e.ID), time.Now())
	return ok && holder != attempt
}

// cacheDecision remembers a decision of the server for use during a later outage.
func (l *localState) cacheDecision(e *Event, attempt string, record *warifuv1.Completion, policy *Policy, result *Claim) {
	switch result.Decision {
	case Duplicate:
		if !result.OwnAttempt {
			attempt = "" // the response does not identify the other attempt
		}
		l.cacheCompletion(keyOf(e.Consumer, e.ID), cacheDigests(e.Digests), windowOf(policy), 0, attempt, &result.Stored)
	case Granted:
		l.denied.Drop(keyOf(e.Consumer, e.ID), "")
		if result.Grant.Recorded {
			stored := storedOf(record)
			l.cacheCompletion(keyOf(e.Consumer, e.ID), cacheDigests(e.Digests), windowOf(policy), 0, attempt, &stored)
			return
		}
		active := newActiveGrant(e, attempt, policy)
		result.Grant.active = active
		l.leases.Add(active.key(), attempt, result.Grant.LeaseUntil)
	case InProgress:
		// The response omits the lease's expiry time, so assume that a full lease remains.
		lease := max(result.RetryAfter, cmp.Or(policy.LeaseDefault, fallbackLease))
		l.denied.Add(keyOf(e.Consumer, e.ID), "", time.Now().Add(lease))
	case Mismatch, InDoubt, TooOld:
		l.denied.Add(keyOf(e.Consumer, e.ID), "", time.Now().Add(windowOf(policy)))
	case Unprotected, Undecided:
	}
}

// activeGrant holds the data needed to cache a grant's completion. It is immutable, and exists only
// for consumers that may fail open.
type activeGrant struct {
	consumer, eventID, attempt string
	digests                    []eventcache.Digest
	window, holdMax            time.Duration
	leaseDefault               time.Duration
	resultMax                  int // 0 if unknown
}

func newActiveGrant(e *Event, attempt string, p *Policy) *activeGrant {
	active := &activeGrant{
		consumer: e.Consumer, eventID: e.ID, attempt: attempt, window: windowOf(p), holdMax: p.HoldMax, resultMax: p.ResultBytesMax,
	}
	setDefault(&active.holdMax, fallbackHoldMax)
	active.leaseDefault = cmp.Or(p.LeaseDefault, fallbackLease)
	active.digests = cacheDigests(e.Digests)
	for i := range active.digests { // the caller may reuse its slices
		active.digests[i].Value = bytes.Clone(active.digests[i].Value)
	}
	return active
}

func (g *activeGrant) key() leases.Key { return keyOf(g.consumer, g.eventID) }

func (g *activeGrant) runKey() runKey { return runKey{g.key(), g.attempt} }

func (g *activeGrant) grant() Grant {
	return Grant{Consumer: g.consumer, EventID: g.eventID, AttemptID: g.attempt, Unprotected: true, active: g}
}

// endGrant caches the completion s, if any, and then drops the local lease. In the opposite order,
// a concurrent claim could find neither and run the event again.
func (l *localState) endGrant(active *activeGrant, s *Stored) {
	if s != nil {
		l.cacheCompletion(active.key(), active.digests, active.window, 0, active.attempt, s)
	}
	l.leases.Drop(active.key(), active.attempt)
}

func digestsOfRun(run *runjournal.Entry) []eventcache.Digest {
	digests := make([]eventcache.Digest, len(run.Digests))
	for i := range run.Digests {
		digests[i] = eventcache.Digest(run.Digests[i])
	}
	return digests
}
