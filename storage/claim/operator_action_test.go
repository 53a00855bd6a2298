package claim

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

// A Verb is an operator action. It names the fencing token and the state that the operator
// saw. The ruling is SwapAllowed (write it), Done (already applied) or Refused.
//
// "Lapsed" is an expired lease. Under the policy "Hold" the event is then in doubt, and under
// "Regrant" it stays in progress. An operator can complete an event, allow a retry, or forget it.
func TestOperatorActionNeedsTheExpectedFenceAndAValidState(t *testing.T) {
	t.Parallel()
	const at, lapsed = t0 + 5, leaseEnd
	verb := func(kind SwapKind, seen State) Verb {
		return Verb{Kind: kind, Key: key, Fence: Fence(t0), State: seen, Result: resultSold}
	}
	movedOn := func(r *Record) { r.Fence++ }
	inDoubtRec, releasedRec, completedRec, tombstone := with(liveRecord(), inDoubt), with(liveRecord(), released), with(liveRecord(), completed), with(liveRecord(), forgotten)
	for _, row := range []struct {
		rule string
		verb Verb
		rec  Record
		now  Time
		want Ruling
	}{
		{"Complete/Absent", verb(ResolveComplete, Absent), Record{}, at, Refused},
		{"Complete/Live", verb(ResolveComplete, InProgress), liveRecord(), at, SwapAllowed},
		{"Complete/Live/EvenUnderHold", verb(ResolveComplete, InProgress), with(liveRecord(), holdPolicy), lapsed - 1, SwapAllowed},
		{"Complete/LapsedRegrant", verb(ResolveComplete, InProgress), liveRecord(), lapsed, SwapAllowed},
		{"Complete/LapsedHold/BeforeTheMonitorWrote", verb(ResolveComplete, InDoubt), with(liveRecord(), holdPolicy), lapsed, SwapAllowed},
		{"Complete/InDoubt", verb(ResolveComplete, InDoubt), inDoubtRec, lapsed, SwapAllowed},
		{"Complete/Released", verb(ResolveComplete, Released), releasedRec, at, SwapAllowed},
		{"Complete/Released/Expired", verb(ResolveComplete, Released), releasedRec, expiry, Refused},
		{"Complete/LapsedRegrant/Expired", verb(ResolveComplete, InProgress), liveRecord(), expiry, Refused},
		{"Complete/InDoubt/NeverExpires", verb(ResolveComplete, InDoubt), inDoubtRec, expiry, SwapAllowed},
		{"Complete/Forgotten", verb(ResolveComplete, Forgotten), tombstone, at, Refused},
		{"Complete/Completed/AnotherResult", verb(ResolveComplete, Completed), with(completedRec, func(r *Record) { r.Completion = resultSoldOut }), at, Refused},

		{"Retry/Absent", verb(ResolveRetry, Absent), Record{}, at, Refused},
		{"Retry/Live", verb(ResolveRetry, InProgress), liveRecord(), at, SwapAllowed},
		{"Retry/LapsedRegrant", verb(ResolveRetry, InProgress), liveRecord(), lapsed, SwapAllowed},
		{"Retry/LapsedHold", verb(ResolveRetry, InDoubt), with(liveRecord(), holdPolicy), lapsed, SwapAllowed},
		{"Retry/InDoubt", verb(ResolveRetry, InDoubt), inDoubtRec, lapsed, SwapAllowed},
		{"Retry/Completed", verb(ResolveRetry, Completed), completedRec, at, Refused},
		{"Retry/Forgotten", verb(ResolveRetry, Forgotten), tombstone, at, Refused},

		{"Forget/Absent", verb(Forget, Absent), Record{}, at, Refused},
		{"Forget/Live", verb(Forget, InProgress), liveRecord(), lapsed - 1, Refused},
		{"Forget/LapsedRegrant", verb(Forget, InProgress), liveRecord(), lapsed, SwapAllowed},
		{"Forget/LapsedHold", verb(Forget, InDoubt), with(liveRecord(), holdPolicy), lapsed, SwapAllowed},
		{"Forget/InDoubt", verb(Forget, InDoubt), inDoubtRec, lapsed, SwapAllowed},
		{"Forget/Released", verb(Forget, Released), releasedRec, at, SwapAllowed},
		{"Forget/Completed", verb(Forget, Completed), completedRec, at, SwapAllowed},
		{"Forget/Completed/Expired", verb(Forget, Completed), completedRec, expiry, SwapAllowed},

		{"FenceMovedOn/Complete", verb(ResolveComplete, InDoubt), with(inDoubtRec, movedOn), lapsed, Refused},
		{"FenceMovedOn/Retry", verb(ResolveRetry, InProgress), with(liveRecord(), movedOn), at, Refused},
		{"FenceMovedOn/Forget", verb(Forget, Completed), with(completedRec, movedOn), at, Refused},
		{"FenceMovedOn/EvenIfDone", verb(Forget, Completed), with(tombstone, movedOn), at, Refused},
		{"StateMovedOn/Complete", verb(ResolveComplete, InProgress), inDoubtRec, lapsed, Refused},
		{"StateMovedOn/Complete/RetriedMeanwhile", verb(ResolveComplete, InDoubt), releasedRec, lapsed, Refused},
		{"StateMovedOn/Complete/LapsedMeanwhileUnderHold", verb(ResolveComplete, InProgress), with(liveRecord(), holdPolicy), lapsed, Refused},
		{"StateMovedOn/Retry/LapsedMeanwhileUnderHold", verb(ResolveRetry, InProgress), with(liveRecord(), holdPolicy), lapsed, Refused},
		{"StateMovedOn/Retry/CompletedMeanwhile", verb(ResolveRetry, InDoubt), completedRec, at, Refused},
		{"StateMovedOn/Forget/CompletedMeanwhile", verb(Forget, InDoubt), completedRec, at, Refused},

		{"ResentAfterItTookEffect/Complete", verb(ResolveComplete, InDoubt), completedRec, at, Done},
		{"ResentAfterItTookEffect/Retry", verb(ResolveRetry, InDoubt), releasedRec, at, Done},
		{"ResentAfterItTookEffect/Retry/WasLive", verb(ResolveRetry, InProgress), releasedRec, at, Done},
		{"ResentAfterItTookEffect/Forget", verb(Forget, Completed), tombstone, at, Done},
		{"ResentAfterItTookEffect/Forget/Expired", verb(Forget, Completed), tombstone, expiry, Done},

		{"NotAVerb/PutInDoubt", verb(PutInDoubt, InProgress), liveRecord(), at, Refused},
		{"NotAVerb/NoSwap", verb(NoSwap, InProgress), liveRecord(), at, Refused},
		{"NotAVerb/TakeOver", verb(TakeOver, InProgress), liveRecord(), lapsed, Refused},
		{"NotAVerb/BeginAnew", verb(BeginAnew, Forgotten), tombstone, lapsed, Refused},
		{"NotAVerb/Renew", verb(Renew, InProgress), liveRecord(), lapsed, Refused},
		{"NotAVerb/RecordOwn", verb(RecordOwn, InProgress), liveRecord(), at, Refused},
		{"NotAVerb/PutInDoubt/LapsedHold", verb(PutInDoubt, InDoubt), with(liveRecord(), holdPolicy), lapsed, Refused},
	} {
		t.Run(row.rule, func(t *testing.T) {
			t.Parallel()
			got, s := row.verb.Rule(&row.rec, row.now)
			if got != row.want {
				t.Fatalf("ruling = %d, want %d", got, row.want)
			}
			if got != SwapAllowed {
				if s.Kind != NoSwap {
					t.Errorf("ruling %d comes with a swap: %+v", got, s)
				}
				return
			}
			want := Swap{
				Kind: row.verb.Kind, Key: key, Fence: row.rec.Fence, Version: row.rec.Version, Result: resultSold,
				From: row.rec.State, Expected: row.verb.State, Digests: row.rec.Digests,
			}
			if row.verb.Kind == Forget {
				want.Digests = nil
			}
			if row.verb.Kind == ResolveRetry {
				want.Progress = (&Progress{Reported: row.rec.Attempt}).Encode()
			}
			if d := cmp.Diff(want, s); d != "" {
				t.Errorf("swap (-want +got):\n%s", d)
			}
			after, applied := s.Apply(&row.rec, row.now, 0)
			if !applied {
				t.Fatal("Apply rejected the swap that Rule allowed")
			}
			if again, _ := row.verb.Rule(&after, row.now); again != Done {
				t.Errorf("the same verb resent: ruling %d, want Done", again)
			}
		})
	}
}

// A claim row is: name, record, claim, time, the resulting write if any, and the decision. A transition
// row is: name, record, call, time, the change to the record if any, and the reply. "Own" is the
// attempt that held the event before the operator's action.
func TestClaimsAndLateCompletionsAfterAnOperatorAction(t *testing.T) {
	t.Parallel()
	after := func(kind SwapKind, rec Record) Record {
		s := swapOf(kind)
		out, applied := s.Apply(&rec, leaseEnd, 0)
		if !applied {
			t.Fatalf("%s was refused", swapNames[kind])
		}
		return out
	}
	inDoubtRec, completedRec := with(liveRecord(), inDoubt), with(liveRecord(), completed)
	resolved := duplicateAnswer(true)
	resolved.EndedAt = leaseEnd
	taken := takeoverGrant(leaseEnd, 2, AttemptReleased)
	runClaimRows(t, []claimRow{
		{"Complete/Own", after(ResolveComplete, inDoubtRec), claimBy(ownAttempt), leaseEnd, "", resolved},
		{"Retry/Own", after(ResolveRetry, inDoubtRec), claimBy(ownAttempt), leaseEnd, "", attemptEnded},
		{"Retry/Other", after(ResolveRetry, inDoubtRec), claimBy(otherAttempt), leaseEnd, "take over", taken},
		{"Forget/Own", after(Forget, completedRec), claimBy(ownAttempt), leaseEnd, "", attemptEnded},
		{"Forget/Own/OneShotResend", after(Forget, completedRec), claimBy(ownAttempt, withResult(resultSold)), leaseEnd, "", attemptEnded},
		{"Forget/Other", after(Forget, completedRec), claimBy(otherAttempt, withDigests(changedDigests)), leaseEnd, "begin anew", firstGrant(leaseEnd, Fence(leaseEnd))},
	})
	retried, tombstone := after(ResolveRetry, inDoubtRec), after(Forget, completedRec)
	takeOver := NewSwap(TakeOver, &retried, new(claimBy(otherAttempt)))
	nextGrant, _ := takeOver.Apply(&retried, leaseEnd, 0)
	runTransitionRows(t, []ownerRow{
		{"Retry/LateCompletionWins", retried, complete(resultSold), leaseEnd, completedAt(leaseEnd), okReply(Completed)},
		{"Retry/UntilTheNextGrant", nextGrant, complete(resultSold), leaseEnd, nil, staleReply(InProgress)},
		{"Forget/LateCompletionResurrectsNothing", tombstone, complete(resultSold), leaseEnd, nil, staleReply(Forgotten)},
	})
}
