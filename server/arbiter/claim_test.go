package arbiter

import (
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// Each row puts a record into one state of the claim state machine. It then checks a claim
// by another attempt, a claim by the owning attempt, and each transition by the owner.
// "Lapsed" means that the lease has expired, and "the cap" is the maximum number of attempts.
// At the cap or under the HOLD policy, an expired lease puts the event in doubt: it needs an
// operator's decision instead of a new grant. "Forgotten" means that an operator discarded the
// outcome. "Stale" rejects a transition by an attempt that no longer holds the grant.
func TestEveryRecordStateGivesTheSpecifiedDecisions(t *testing.T) {
	t.Parallel()
	const (
		granted = claim.Granted
		doubt   = claim.Doubtful
		ended   = claim.AttemptEnded
		ok      = claim.OK
		stale   = claim.Stale
	)
	rows := []struct {
		name                      string
		seed                      func(r *fixture, own claim.Request) claim.Fence
		policy                    func(*claim.Policy)
		otherClaim, ownClaim      claim.Decision
		takeover                  claim.Takeover // reported with the other attempt's grant
		extend, complete, release claim.Status
	}{
		{"absent", seedAbsent, nil, granted, granted, claim.NoTakeover, stale, stale, stale},
		{"forgotten", seedForgotten, nil, granted, ended, claim.NoTakeover, stale, stale, stale},
		{"live", seedLive, nil, claim.HeldByOther, granted, 0, ok, ok, ok},
		{"lapsed", seedLapsed, nil, granted, granted, claim.LeaseLapsed, stale, ok, ok},
		{"lapsed at the cap", seedLapsed, oneAttemptPolicy, doubt, granted, 0, stale, ok, ok},
		{"lapsed under HOLD", seedLapsed, holdPolicy, doubt, doubt, 0, stale, ok, ok},
		{"in doubt", seedInDoubt, oneAttemptPolicy, doubt, doubt, 0, stale, ok, ok},
		{"released", seedReleased, nil, granted, ended, claim.AttemptReleased, stale, ok, ok},
		{"released at the cap", seedReleased, oneAttemptPolicy, granted, ended, claim.AttemptReleased, stale, ok, ok},
		{"completed", seedCompleted, nil, claim.Duplicate, claim.Duplicate, 0, stale, ok, stale},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			r := newFixture(t)
			own := func(event string) claim.Request {
				req := claimRequest(event, 1)
				if row.policy != nil {
					row.policy(&req.Policy)
				}
				return req
			}
			check := func(what string, got, want any) {
				t.Helper()
				if got != want {
					t.Errorf("%s: got %v, want %v", what, got, want)
				}
			}
			row.seed(r, own("other"))
			got := r.mustClaim(claimRequest("other", 2))
			check("claim by another", got.Decision, row.otherClaim)
			check("takeover", got.Takeover, row.takeover)

			fence := row.seed(r, own("own"))
			got = r.mustClaim(own("own"))
			check("own claim", got.Decision, row.ownClaim)
			if row.ownClaim == granted && row.name != "absent" {
				check("fence of own claim", got.Fence, fence)
			}
			if row.ownClaim == claim.Duplicate {
				check("own attempt", got.OwnAttempt, true)
				check("result", string(got.Completion.Body), "done")
			}
			for kind, status := range map[claim.TransitionKind]claim.Status{
				claim.Extend: row.extend, claim.Complete: row.complete, claim.Release: row.release,
			} {
				event := string(rune('0' + kind))
				reply := r.mustTransition(kind, own(event), row.seed(r, own(event)))
				check("transition "+event, reply.Status, status)
				// Lost reports a completion whose record does not exist.
				check("Reply.Lost", reply.Lost, row.name == "absent" && kind == claim.Complete)
			}
		})
	}
}

func oneAttemptPolicy(p *claim.Policy) { p.AttemptsMax = 1 }
func holdPolicy(p *claim.Policy)       { p.Hold = true }

// The seed functions put the request's event into a state and return the owner's fencing token.

func seedAbsent(*fixture, claim.Request) claim.Fence { return 1 }

func seedLive(r *fixture, own claim.Request) claim.Fence { return r.mustGrant(own).Fence }

func seedLapsed(r *fixture, own claim.Request) claim.Fence {
	fence := r.mustGrant(own).Fence
	r.clock.Advance(own.Lease) // the lease is over at exactly its end time
	return fence
}

func seedInDoubt(r *fixture, own claim.Request) claim.Fence {
	fence := seedLapsed(r, own)
	r.mustClaim(claimRequest(own.Key.EventID, 99)) // hits the attempt cap, which stores IN_DOUBT
	if state := r.storedRecord(own.Key).State; state != claim.InDoubt {
		r.t.Errorf("stored state = %v, want IN_DOUBT", state)
	}
	return fence
}

func seedReleased(r *fixture, own claim.Request) claim.Fence {
	fence := seedLive(r, own)
	r.mustTransition(claim.Release, own, fence)
	return fence
}

func seedCompleted(r *fixture, own claim.Request) claim.Fence {
	fence := seedLive(r, own)
	r.mustTransition(claim.Complete, own, fence)
	return fence
}

func seedForgotten(r *fixture, own claim.Request) claim.Fence {
	fence := seedCompleted(r, own)
	rec := r.storedRecord(own.Key)
	forget := claim.NewSwap(claim.Forget, &rec, nil)
	if found, err := r.store.Store.Replace(r.t.Context(), []claim.Swap{forget}); err != nil || !found[0].Applied {
		r.t.Fatalf("forget = %+v, %v, want it applied", found, err)
	}
	return fence
}

func TestChangedContentOldEventsAndChangedResultsAreRefused(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	withDigest := func(req claim.Request, value string) claim.Request {
		req.Digests = []claim.Digest{{Scheme: "raw-sha256", Value: []byte(value)}}
		return req
	}
	own := withDigest(claimRequest("order", 1), "three")
	seedCompleted(r, own)
	if got := r.mustClaim(withDigest(claimRequest("order", 2), "four")); got.Decision != claim.Mismatch || got.Completion != nil {
		t.Errorf("different content: got %+v, want MISMATCH without the result", got)
	}
	if got := r.mustClaim(withDigest(claimRequest("order", 2), "three")); got.Decision != claim.Duplicate {
		t.Errorf("the same content: got %v, want DUPLICATE", got.Decision)
	}

	old := claimRequest("old", 1)
	old.InsertBefore = claim.FromTime(r.clock.Now())
	if got := r.mustClaim(old); got.Decision != claim.TooOld {
		t.Errorf("at InsertBefore: got %v, want TOO_OLD", got.Decision)
	}
	old.InsertBefore++
	if got := r.mustClaim(old); got.Decision != claim.Granted {
		t.Errorf("just before InsertBefore: got %v, want GRANTED", got.Decision)
	}

	fence := seedCompleted(r, claimRequest("conflict", 1))
	again := newTransition(claim.Complete, claimRequest("conflict", 1), fence)
	again.Completion = completion("something else")
	if got := r.Transition(t.Context(), []claim.Transition{again}); got[0].Status != claim.ResultConflict {
		t.Errorf("completing with a different result: got %+v, want a result conflict", got[0])
	}
}

// A one-shot claim carries its completion in Record, so one write grants and completes it.
func TestOneShotClaimStoresItsResultWithTheGrant(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	oneShot := claimRequest("shot", 1)
	oneShot.Record = completion("done")
	first := r.mustGrant(oneShot)
	if again := r.mustGrant(oneShot); !first.Recorded || !again.Recorded || again.Fence != first.Fence {
		t.Errorf("first = %+v, resent = %+v; want both recorded with the same fence", first, again)
	}
	if got := r.mustClaim(claimRequest("shot", 2)); got.Decision != claim.Duplicate || string(got.Completion.Body) != "done" {
		t.Errorf("another attempt got %+v, want DUPLICATE with the result", got)
	}
	// A one-shot claim also completes its own attempt's live grant.
	own := claimRequest("late shot", 1)
	fence := r.mustGrant(own).Fence
	own.Record = completion("done")
	if got := r.mustGrant(own); !got.Recorded || got.Fence != fence {
		t.Errorf("one-shot claim on its own grant = %+v, want it recorded with the same fence", got)
	}
	// It also takes over an expired lease and completes in the same write.
	seedLapsed(r, claimRequest("taken over", 1))
	taken := claimRequest("taken over", 2)
	taken.Record = completion("done")
	if got := r.mustGrant(taken); !got.Recorded || got.Takeover != claim.LeaseLapsed {
		t.Errorf("one-shot takeover = %+v, want it recorded as a takeover of an expired lease", got)
	}
}

// Attempt 1 owns the seeded record. A claim that replaces an existing record needs a second
// round trip, to write what it decided from the first.
func TestEachOperationTakesOneOrTwoStoreRoundTrips(t *testing.T) {
	t.Parallel()
	claimByAttempt := func(n int) func(*fixture, claim.Request) {
		return func(r *fixture, own claim.Request) { r.mustClaim(claimRequest(own.Key.EventID, n)) }
	}
	transitions := func(kind claim.TransitionKind) func(*fixture, claim.Request) {
		return func(r *fixture, own claim.Request) { r.mustTransition(kind, own, r.storedRecord(own.Key).Fence) }
	}
	expired := func(r *fixture, own claim.Request) claim.Fence {
		fence := seedCompleted(r, own)
		r.clock.Advance(own.Policy.Retention + time.Hour)
		return fence
	}
	mismatch := func(r *fixture, own claim.Request) {
		own.Digests = []claim.Digest{{Scheme: "raw-sha256", Value: []byte("x")}}
		if got := r.mustClaim(own); got.Decision != claim.Mismatch {
			r.t.Errorf("decision = %v, want MISMATCH", got.Decision)
		}
	}
	for _, c := range []struct {
		name  string
		seed  func(*fixture, claim.Request) claim.Fence
		do    func(*fixture, claim.Request)
		trips int64
	}{
		{"new", seedAbsent, claimByAttempt(1), 1},
		{"resent", seedLive, claimByAttempt(1), 1},
		{"live in progress", seedLive, claimByAttempt(2), 1},
		{"duplicate", seedCompleted, claimByAttempt(2), 1},
		{"mismatch", seedCompleted, mismatch, 1},
		{"complete", seedLive, transitions(claim.Complete), 1},
		{"extend", seedLive, transitions(claim.Extend), 1},
		{"release", seedLive, transitions(claim.Release), 1},
		{"stale", seedCompleted, transitions(claim.Release), 1},
		{"takeover", seedLapsed, claimByAttempt(2), 2},
		{"released", seedReleased, claimByAttempt(2), 2},
		{"expired, not swept", expired, claimByAttempt(2), 2},
		{"forgotten", seedForgotten, claimByAttempt(2), 2},
		{"renewed", seedLapsed, claimByAttempt(1), 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			r := newFixture(t)
			own := claimRequest("order", 1)
			c.seed(r, own)
			before := r.store.roundTrips()
			c.do(r, own)
			if got := r.store.roundTrips() - before; got != c.trips {
				t.Errorf("%d store round trips, want %d", got, c.trips)
			}
		})
	}
}
