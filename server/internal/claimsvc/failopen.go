package claimsvc

import (
	"context"
	"errors"
	"time"

	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// failedClaim holds everything that the decision to fail open depends on.
type failedClaim struct {
	err          error
	policy       tenant.OnUnavailable
	clientClosed bool // the request asked for FAIL_CLOSED
	callerGone   bool
	waited       time.Duration // for the store, by a caller that is gone
}

const (
	// timeoutMin tells a caller that timed out on a hanging store from one that merely canceled.
	timeoutMin = 2 * time.Second
	// appendTimeout bounds a write to the journal, which goes on if the caller leaves.
	appendTimeout = 5 * time.Second
)

// failsOpen reports whether a failed claim becomes UNPROTECTED. That requires an outage: the store
// is unavailable, and this call has not seen a record for the event. A record would mean that the
// event was claimed before. Package apierr makes this test both here and when it reports an outage
// to an SDK, so the server and the SDKs fail open for the same errors.
//
// A provisional restore mark counts too, because nobody chose it and it lasts until a person settles
// it. Only the server fails open for that: an SDK cannot tell it from an operator's mark.
func failsOpen(c failedClaim) bool {
	return (apierr.IsOutage(c.err) || errors.Is(c.err, errUnrecorded)) && c.policy == tenant.FailOpen && !c.clientClosed && !c.callerGone
}

// mayRunUnanswered reports whether the caller timed out on a claim that would have failed open. An SDK
// then fails open by itself, so the server must journal the claim although nobody gets its response.
func mayRunUnanswered(c failedClaim) bool {
	timedOut := c.callerGone && c.waited >= timeoutMin
	c.callerGone = false
	if errors.Is(c.err, arbiter.ErrNotSent) && !errors.Is(c.err, storage.ErrKeySeen) { // it was queued behind the hanging calls
		c.err = storage.ErrUnavailable
	}
	return timedOut && failsOpen(c)
}

// trackingReader reads records for the checks that precede a claim. It remembers in
// callState.seen which events have a record. Those were claimed before, so they must not fail open.
type trackingReader struct {
	arbiter *arbiter.Arbiter
	state   *callState
}

// Lookup implements quota.Reader.
func (r trackingReader) Lookup(ctx context.Context, keys []claim.Key) ([]storage.Found, error) {
	found, err := r.arbiter.Lookup(ctx, keys)
	for i := range found {
		if found[i].Err != nil {
			apierr.NoteFailure(interceptor.CallFrom(ctx), found[i].Err)
		}
		if found[i].Record.State != claim.Absent {
			r.state.seen = with(r.state.seen, keys[i])
		}
	}
	return found, err
}

// applyFailurePolicy journals the claims that fail open and changes them to UNPROTECTED. Pass only
// claims that the quotas admitted, because a failed quota check must not fail open.
//
// An earlier send of the same attempt may have been granted without the client knowing. That is
// safe, because the journal has the attempt ID and reconciliation completes that grant.
func (s *Service) applyFailurePolicy(ctx context.Context, cs *callState, call *interceptor.Call, rs []claim.Request, answers []arbiter.Answered) {
	var open []int
	var entries []journal.Entry
	for i := range answers {
		if answers[i].Err == nil {
			continue
		}
		if cs.seen[rs[i].Key] {
			answers[i].Err = storage.KeySeen(answers[i].Err)
		}
		apierr.NoteFailure(call, answers[i].Err)
		closed := cs.FailsClosed(rs[i].Attempt)
		failed := failedClaim{err: answers[i].Err, policy: cs.Policy(rs[i].Key.Consumer).OnUnavailable, clientClosed: closed, callerGone: ctx.Err() != nil}
		if failed.callerGone && !call.Parked() {
			failed.waited = s.cfg.Clock().Sub(call.Began)
		}
		if failsOpen(failed) {
			open = append(open, i)
		} else if !mayRunUnanswered(failed) {
			continue
		}
		entries = append(entries, journal.Entry{
			Key: rs[i].Key, Attempt: rs[i].Attempt, Digests: rs[i].Digests, KeyID: call.Principal.KeyID, RequestID: call.RequestID,
		})
	}
	if len(entries) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), appendTimeout)
	defer cancel()
	if err := s.cfg.Journal.Append(ctx, entries); err != nil {
		for _, i := range open {
			answers[i].Err = errors.Join(answers[i].Err, err) // the client gets the store error, and the log shows both
		}
		return
	}
	for _, i := range open {
		answers[i] = arbiter.Answered{Answer: claim.Answer{Decision: claim.Unprotected}}
	}
}
