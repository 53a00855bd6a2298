package claim

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// claimRow is one rule of the contract: the request req meets the stored record rec at the time now.
// via names the write that leads to the decision, and is empty if there is none. "begin anew"
// replaces an expired or forgotten (operator-discarded) record.
//
// liveRecord is a grant to ownAttempt at t0. Its lease ends at leaseEnd, and the record at expiry.
// In row names, "Own" is a claim by that attempt, and "Lapsed" is an expired lease. The policy
// "Regrant" then allows a takeover, up to an attempt cap. "Hold" puts the event in doubt instead,
// until an operator resolves it.
type claimRow struct {
	rule string
	rec  Record
	req  Request
	now  Time
	via  string
	want Answer
}

func runClaimRows(t *testing.T, rows []claimRow) {
	t.Helper()
	for _, row := range rows {
		t.Run(row.rule, func(t *testing.T) {
			t.Parallel()
			via, after, got := decideAndApply(t, row.rec, &row.req, row.now)
			if via != row.via {
				t.Errorf("written by %q, want %q", via, row.via)
			}
			if row.want.Decision == Duplicate {
				row.want.Age = row.now.Sub(row.rec.ClaimedAt)
			}
			got.Doubt = nil // recovery_test.go covers Doubt
			if d := cmp.Diff(row.want, got); d != "" {
				t.Errorf("answer (-want +got):\n%s", d)
			}
			if d := cmp.Diff(row.rec, after); row.via == "" && d != "" {
				t.Errorf("an answer without a write changed the record:\n%s", d)
			}
		})
	}
}

// firstGrant is the first grant of a new record generation at now.
func firstGrant(now Time, fence Fence) Answer {
	return Answer{Decision: Granted, Attempt: 1, Fence: fence, Lease: lease, ExpiresAt: now.Add(retention)}
}

// sameGrant is the grant of liveRecord, with the remaining lease.
func sameGrant(left time.Duration) Answer {
	return Answer{Decision: Granted, Attempt: 1, Fence: Fence(t0), Lease: left, ExpiresAt: expiry}
}

// takeoverGrant is the grant that takes over from liveRecord at now.
func takeoverGrant(now Time, attempt uint32, cause Takeover) Answer {
	return Answer{
		Decision: Granted, Takeover: cause, Attempt: attempt, Fence: Fence(now), Lease: lease,
		ExpiresAt: expiry,
	}
}

func duplicateAnswer(own bool) Answer {
	return Answer{
		Decision: Duplicate, OwnAttempt: own, Attempt: 1, Completion: resultSold, ExpiresAt: expiry, EndedAt: t0 + 1,
	}
}

func heldFor(left time.Duration) Answer {
	return Answer{Decision: HeldByOther, RetryAfter: left, ExpiresAt: expiry}
}

var (
	attemptEnded = Answer{Decision: AttemptEnded}
	doubtful     = Answer{Decision: Doubtful}
	mismatch     = Answer{Decision: Mismatch}
	tooOld       = Answer{Decision: TooOld}
)

func TestClaimDecisionForEveryStateAndAttempt(t *testing.T) {
	t.Parallel()
	const lapsed, at = leaseEnd, t0 + 5
	newFence := Fence(lapsed)
	runClaimRows(t, []claimRow{
		{"Absent/OtherAttempt", Record{}, claimBy(otherAttempt), lapsed, "insert", firstGrant(lapsed, newFence)},
		{"Absent/Own", Record{}, claimBy(ownAttempt), lapsed, "insert", firstGrant(lapsed, newFence)},

		{"Forgotten/OtherAttempt", with(liveRecord(), forgotten), claimBy(otherAttempt), lapsed, "begin anew", firstGrant(lapsed, newFence)},
		{"Forgotten/Own", with(liveRecord(), forgotten), claimBy(ownAttempt), lapsed, "", attemptEnded},

		{"InProgressLive/OtherAttempt", liveRecord(), claimBy(otherAttempt), at, "", heldFor(lease - 5*tick)},
		{"InProgressLive/Own", liveRecord(), claimBy(ownAttempt), at, "", sameGrant(lease - 5*tick)},
		{"InProgressLive/HoldChangesNothing/OtherAttempt", with(liveRecord(), holdPolicy), claimBy(otherAttempt), at, "", heldFor(lease - 5*tick)},
		{"InProgressLive/HoldChangesNothing/Own", with(liveRecord(), holdPolicy), claimBy(ownAttempt), at, "", sameGrant(lease - 5*tick)},
		{"InProgressLive/CapChangesNothing/OtherAttempt", with(liveRecord(), atCap), claimBy(otherAttempt), at, "", heldFor(lease - 5*tick)},

		{"LapsedRegrant/OtherAttempt", liveRecord(), claimBy(otherAttempt), lapsed, "take over", takeoverGrant(lapsed, 2, LeaseLapsed)},
		{"LapsedRegrant/OtherAttempt/LastBelowCap", with(liveRecord(), belowCap), claimBy(otherAttempt), lapsed, "take over", takeoverGrant(lapsed, 3, LeaseLapsed)},
		{"LapsedRegrant/OtherAttempt/AtCap", with(liveRecord(), atCap), claimBy(otherAttempt), lapsed, "put in doubt", doubtful},
		{"LapsedRegrant/OtherAttempt/BeyondCap", with(liveRecord(), atCap, func(r *Record) { r.Attempt = 4 }), claimBy(otherAttempt), lapsed, "put in doubt", doubtful},
		{"LapsedRegrant/Own", liveRecord(), claimBy(ownAttempt), lapsed, "renew", sameGrant(lease)},
		{"LapsedRegrant/Own/AtCap", with(liveRecord(), atCap), claimBy(ownAttempt), lapsed, "renew", Answer{
			Decision: Granted, Attempt: 3, Fence: Fence(t0), Lease: lease, ExpiresAt: expiry,
		}},

		{"LapsedHold/OtherAttempt", with(liveRecord(), holdPolicy), claimBy(otherAttempt), lapsed, "", doubtful},
		{"LapsedHold/Own", with(liveRecord(), holdPolicy), claimBy(ownAttempt), lapsed, "", doubtful},
		{"InDoubt/OtherAttempt", with(liveRecord(), inDoubt), claimBy(otherAttempt), lapsed, "", doubtful},
		{"InDoubt/Own", with(liveRecord(), inDoubt), claimBy(ownAttempt), lapsed, "", doubtful},
		{"InDoubt/BeforeLeaseEnd", with(liveRecord(), inDoubt), claimBy(ownAttempt), at, "", doubtful},

		{"Released/OtherAttempt", with(liveRecord(), released), claimBy(otherAttempt), at, "take over", takeoverGrant(at, 2, AttemptReleased)},
		{"Released/OtherAttempt/AtCap", with(liveRecord(), released, atCap), claimBy(otherAttempt), at, "take over", takeoverGrant(at, 4, AttemptReleased)},
		{"Released/OtherAttempt/Hold", with(liveRecord(), released, holdPolicy), claimBy(otherAttempt), lapsed, "take over", takeoverGrant(lapsed, 2, AttemptReleased)},
		{"Released/Own", with(liveRecord(), released), claimBy(ownAttempt), at, "", attemptEnded},

		{"Completed/OtherAttempt", with(liveRecord(), completed), claimBy(otherAttempt), at, "", duplicateAnswer(false)},
		{"Completed/Own", with(liveRecord(), completed), claimBy(ownAttempt), at, "", duplicateAnswer(true)},
		{"Completed/HoldAndLapsed", with(liveRecord(), completed, holdPolicy), claimBy(otherAttempt), lapsed, "", duplicateAnswer(false)},

		{"UnknownState/OtherAttempt", with(liveRecord(), func(r *Record) { r.State = 99 }), claimBy(otherAttempt), at, "", doubtful},
		{"UnknownState/Own", with(liveRecord(), func(r *Record) { r.State = 99 }), claimBy(ownAttempt), at, "", doubtful},
	})
}

// The age counts from the key's first claim, whichever attempt completed it. It restarts
// when an expired record is claimed again.
func TestDuplicateAgeCountsFromTheFirstClaim(t *testing.T) {
	t.Parallel()
	first := Fresh(new(claimBy(ownAttempt)), t0, 0)
	takeOver := NewSwap(TakeOver, &first, new(claimBy(otherAttempt)))
	taken, _ := takeOver.Apply(&first, leaseEnd, 0)
	taken.complete(resultSold, leaseEnd+5)
	reclaim := NewSwap(BeginAnew, &taken, new(claimBy(otherAttempt, withResult(resultSold))))
	reclaimed, applied := reclaim.Apply(&taken, expiry.Add(window), 0)
	if !applied {
		t.Fatal("the expired record was not claimed again")
	}
	for _, c := range []struct {
		rec  Record
		now  Time
		want time.Duration
	}{
		{taken, leaseEnd + 5, leaseEnd.Sub(t0) + 5*time.Microsecond}, {taken, t0.Add(time.Hour), time.Hour}, {reclaimed, expiry.Add(window) + 7, 7 * time.Microsecond},
	} {
		if a := Decide(&c.rec, new(claimBy(ownAttempt)), c.now).Answer; a.Decision != Duplicate || a.Age != c.want {
			t.Errorf("decision %v with age %v, want Duplicate with age %v", a.Decision, a.Age, c.want)
		}
	}
}

// InsertBefore, which tooOldFrom sets, is the horizon: from then on an earlier record of the event
// may have expired, so a claim that finds none is TOO_OLD.
func TestLeaseExpiryAndHorizonTakeEffectAtTheExactInstant(t *testing.T) {
	t.Parallel()
	completedRec, completedHoldRec := with(liveRecord(), completed), with(liveRecord(), completed, holdPolicy)
	releasedRec, tombstone := with(liveRecord(), released), with(liveRecord(), forgotten)
	runClaimRows(t, []claimRow{
		{"LeaseUntil/JustBefore/OtherAttempt", liveRecord(), claimBy(otherAttempt), leaseEnd - 1, "", heldFor(tick)},
		{"LeaseUntil/Exactly/OtherAttempt", liveRecord(), claimBy(otherAttempt), leaseEnd, "take over", takeoverGrant(leaseEnd, 2, LeaseLapsed)},
		{"LeaseUntil/JustAfter/OtherAttempt", liveRecord(), claimBy(otherAttempt), leaseEnd + 1, "take over", takeoverGrant(leaseEnd+1, 2, LeaseLapsed)},
		{"LeaseUntil/JustBefore/Own", liveRecord(), claimBy(ownAttempt), leaseEnd - 1, "", sameGrant(tick)},
		{"LeaseUntil/Exactly/Own", liveRecord(), claimBy(ownAttempt), leaseEnd, "renew", sameGrant(lease)},
		{"LeaseUntil/JustBefore/Hold", with(liveRecord(), holdPolicy), claimBy(otherAttempt), leaseEnd - 1, "", heldFor(tick)},
		{"LeaseUntil/Exactly/Hold", with(liveRecord(), holdPolicy), claimBy(otherAttempt), leaseEnd, "", doubtful},

		{"ExpiresAt/JustBefore/Completed", completedRec, claimBy(otherAttempt), expiry - 1, "", duplicateAnswer(false)},
		{"ExpiresAt/Exactly/Completed", completedRec, claimBy(otherAttempt), expiry, "begin anew", firstGrant(expiry, Fence(expiry))},
		{"ExpiresAt/JustAfter/Completed", completedRec, claimBy(otherAttempt), expiry + 1, "begin anew", firstGrant(expiry+1, Fence(expiry+1))},
		{"ExpiresAt/Exactly/CompletedUnderHold", completedHoldRec, claimBy(otherAttempt), expiry, "begin anew", firstGrant(expiry, Fence(expiry))},
		{"ExpiresAt/JustBefore/Released", releasedRec, claimBy(otherAttempt), expiry - 1, "take over", Answer{
			Decision: Granted, Takeover: AttemptReleased, Attempt: 2, Fence: Fence(expiry - 1), Lease: lease,
			ExpiresAt: (expiry - 1).Add(lease + window),
		}},
		{"ExpiresAt/Exactly/Released", releasedRec, claimBy(otherAttempt), expiry, "begin anew", firstGrant(expiry, Fence(expiry))},
		{"ExpiresAt/Exactly/LapsedRegrant", liveRecord(), claimBy(otherAttempt), expiry, "begin anew", firstGrant(expiry, Fence(expiry))},
		{"ExpiresAt/Exactly/LapsedRegrantAtCap", with(liveRecord(), atCap), claimBy(otherAttempt), expiry, "put in doubt", doubtful},
		{"ExpiresAt/JustBefore/LapsedRegrantAtCap", with(liveRecord(), atCap), claimBy(otherAttempt), expiry - 1, "put in doubt", doubtful},
		{"ExpiresAt/LongPast/InDoubtNeverExpires", with(liveRecord(), inDoubt), claimBy(otherAttempt), 2 * expiry, "", doubtful},
		{"ExpiresAt/LongPast/LapsedHoldNeverExpires", with(liveRecord(), holdPolicy), claimBy(otherAttempt), 2 * expiry, "", doubtful},

		{"Expired/Own/Completed", completedRec, claimBy(ownAttempt), expiry, "", duplicateAnswer(true)},
		{"Expired/Own/Released", releasedRec, claimBy(ownAttempt), expiry, "", attemptEnded},
		{"Expired/Own/Forgotten", tombstone, claimBy(ownAttempt), expiry, "", attemptEnded},
		{"Expired/Own/LapsedRegrant", liveRecord(), claimBy(ownAttempt), expiry, "renew", Answer{
			Decision: Granted, Attempt: 1, Fence: Fence(t0), Lease: lease, ExpiresAt: expiry.Add(lease + window),
		}},

		{"InsertBefore/JustBefore", Record{}, claimBy(otherAttempt, tooOldFrom(t0)), t0 - 1, "insert", firstGrant(t0-1, Fence(t0-1))},
		{"InsertBefore/Exactly", Record{}, claimBy(otherAttempt, tooOldFrom(t0)), t0, "", tooOld},
		{"InsertBefore/JustAfter", Record{}, claimBy(otherAttempt, tooOldFrom(t0)), t0 + 1, "", tooOld},
		{"InsertBefore/JustBefore/Forgotten", tombstone, claimBy(otherAttempt, tooOldFrom(leaseEnd)), leaseEnd - 1, "begin anew", firstGrant(leaseEnd-1, Fence(leaseEnd-1))},
		{"InsertBefore/Exactly/Forgotten", tombstone, claimBy(otherAttempt, tooOldFrom(leaseEnd)), leaseEnd, "", tooOld},
		{"InsertBefore/JustBefore/Expired", completedRec, claimBy(otherAttempt, tooOldFrom(expiry+9)), expiry + 8, "begin anew", firstGrant(expiry+8, Fence(expiry+8))},
		{"InsertBefore/Exactly/Expired", completedRec, claimBy(otherAttempt, tooOldFrom(expiry)), expiry, "", tooOld},
	})
}

// For an absent or forgotten record, digests are not compared. The order there is the
// own attempt, then TOO_OLD, then GRANTED.
func TestMismatchComesFirstAndOnlyNewKeysAreTooOld(t *testing.T) {
	t.Parallel()
	const at = t0 + 5
	old, wrong := tooOldFrom(t0), withDigests(changedDigests)
	rows := []claimRow{
		{"Absent/TooOldBeforeGranted", Record{}, claimBy(ownAttempt, old), at, "", tooOld},
		{"Forgotten/OwnBeforeTooOld", with(liveRecord(), forgotten), claimBy(ownAttempt, old), at, "", attemptEnded},
		{"Forgotten/TooOldBeforeGranted", with(liveRecord(), forgotten), claimBy(otherAttempt, old), at, "", tooOld},
		{"Forgotten/DigestsAreNotCompared", with(liveRecord(), forgotten), claimBy(otherAttempt, wrong), at, "begin anew", firstGrant(at, Fence(at))},
		{"Expired/DigestsAreNotComparedForOthers", with(liveRecord(), completed), claimBy(otherAttempt, wrong), expiry, "begin anew", firstGrant(expiry, Fence(expiry))},
		{"Expired/MismatchForOwn", with(liveRecord(), completed), claimBy(ownAttempt, wrong), expiry, "", mismatch},
		{"Live/NeverTooOld", liveRecord(), claimBy(ownAttempt, old), at, "", sameGrant(lease - 5*tick)},
		{"LapsedRegrant/NeverTooOld", liveRecord(), claimBy(otherAttempt, old), leaseEnd, "take over", takeoverGrant(leaseEnd, 2, LeaseLapsed)},
		{"Released/NeverTooOld", with(liveRecord(), released), claimBy(otherAttempt, old), at, "take over", takeoverGrant(at, 2, AttemptReleased)},
		{"Completed/NeverTooOld", with(liveRecord(), completed), claimBy(otherAttempt, old), at, "", duplicateAnswer(false)},
	}
	for _, s := range []struct {
		name string
		rec  Record
		now  Time
	}{
		{"Live", liveRecord(), at},
		{"LapsedRegrant", liveRecord(), leaseEnd},
		{"LapsedRegrantAtCap", with(liveRecord(), atCap), leaseEnd},
		{"LapsedHold", with(liveRecord(), holdPolicy), leaseEnd},
		{"InDoubt", with(liveRecord(), inDoubt), leaseEnd},
		{"Released", with(liveRecord(), released), at},
		{"Completed", with(liveRecord(), completed), at},
	} {
		rows = append(rows,
			claimRow{s.name + "/MismatchForOther", s.rec, claimBy(otherAttempt, wrong), s.now, "", mismatch},
			claimRow{s.name + "/MismatchForOwn", s.rec, claimBy(ownAttempt, wrong), s.now, "", mismatch},
			claimRow{s.name + "/MismatchForOneShot", s.rec, claimBy(ownAttempt, wrong, withResult(resultSold)), s.now, "", mismatch})
	}
	runClaimRows(t, rows)
}

func TestDigestComparisonFollowsThePolicy(t *testing.T) {
	t.Parallel()
	const at = t0 + 5
	completedRec := with(liveRecord(), completed)
	noDigests := with(completedRec, func(r *Record) { r.Digests = nil })
	both := append(append([]Digest{}, sameDigests...), otherSchemeDigests...)
	halfWrong := append(append([]Digest{}, changedDigests...), otherSchemeDigests...)
	runClaimRows(t, []claimRow{
		{"CommonSchemeAgrees", completedRec, claimBy(otherAttempt, withDigests(both)), at, "", duplicateAnswer(false)},
		{"AnyCommonSchemeDiffers", with(completedRec, func(r *Record) { r.Digests = both }), claimBy(otherAttempt, withDigests(halfWrong)), at, "", mismatch},
		{"DifferenceBeatsLeniency", completedRec, claimBy(otherAttempt, withDigests(changedDigests), acceptNoCommonScheme), at, "", mismatch},
		{"NoCommonScheme/Refused", completedRec, claimBy(otherAttempt, withDigests(otherSchemeDigests)), at, "", mismatch},
		{"NoCommonScheme/RefusedForOwn", completedRec, claimBy(ownAttempt, withDigests(otherSchemeDigests)), at, "", mismatch},
		{"NoCommonScheme/Accepted", completedRec, claimBy(otherAttempt, withDigests(otherSchemeDigests), acceptNoCommonScheme), at, "", duplicateAnswer(false)},
		{"NoneGiven/Refused", completedRec, claimBy(otherAttempt, withDigests(nil)), at, "", mismatch},
		{"NoneGiven/Accepted", completedRec, claimBy(otherAttempt, withDigests(nil), acceptNoCommonScheme), at, "", duplicateAnswer(false)},
		{"NoneStored/Refused", noDigests, claimBy(otherAttempt), at, "", mismatch},
		{"NoneStored/Accepted", noDigests, claimBy(otherAttempt, acceptNoCommonScheme), at, "", duplicateAnswer(false)},
		{"NeitherGivesAny", noDigests, claimBy(otherAttempt, withDigests(nil)), at, "", duplicateAnswer(false)},
	})
}

// A one-shot claim carries its result.
func TestOneShotClaimGrantsAndCompletesInOneWrite(t *testing.T) {
	t.Parallel()
	const at = t0 + 5
	oneShot := withResult(resultSold)
	completedRec := with(liveRecord(), completed)
	recorded := func(a Answer, now Time) Answer {
		a.Recorded, a.Lease, a.EndedAt = true, 0, now
		return a
	}
	runClaimRows(t, []claimRow{
		{"Absent", Record{}, claimBy(otherAttempt, oneShot), at, "insert", recorded(firstGrant(at, Fence(at)), at)},
		{"Absent/TooOld", Record{}, claimBy(otherAttempt, oneShot, tooOldFrom(at)), at, "", tooOld},
		{"Forgotten/OtherAttempt", with(liveRecord(), forgotten), claimBy(otherAttempt, oneShot), at, "begin anew", recorded(firstGrant(at, Fence(at)), at)},
		{"Forgotten/Own", with(liveRecord(), forgotten), claimBy(ownAttempt, oneShot), at, "", attemptEnded},
		{"Live/OtherAttempt", liveRecord(), claimBy(otherAttempt, oneShot), at, "", heldFor(lease - 5*tick)},
		{"Live/Own", liveRecord(), claimBy(ownAttempt, oneShot), at, "record own", recorded(sameGrant(0), at)},
		{"Live/Own/Hold", with(liveRecord(), holdPolicy), claimBy(ownAttempt, oneShot), at, "record own", recorded(sameGrant(0), at)},
		{"LapsedRegrant/OtherAttempt", liveRecord(), claimBy(otherAttempt, oneShot), leaseEnd, "take over", recorded(takeoverGrant(leaseEnd, 2, LeaseLapsed), leaseEnd)},
		{"LapsedRegrant/OtherAttempt/AtCap", with(liveRecord(), atCap), claimBy(otherAttempt, oneShot), leaseEnd, "put in doubt", doubtful},
		{"LapsedRegrant/Own", liveRecord(), claimBy(ownAttempt, oneShot), leaseEnd, "renew", recorded(sameGrant(0), leaseEnd)},
		{"LapsedHold/OtherAttempt", with(liveRecord(), holdPolicy), claimBy(otherAttempt, oneShot), leaseEnd, "", doubtful},
		{"LapsedHold/Own", with(liveRecord(), holdPolicy), claimBy(ownAttempt, oneShot), leaseEnd, "", doubtful},
		{"InDoubt/OtherAttempt", with(liveRecord(), inDoubt), claimBy(otherAttempt, oneShot), leaseEnd, "", doubtful},
		{"InDoubt/Own", with(liveRecord(), inDoubt), claimBy(ownAttempt, oneShot), leaseEnd, "", doubtful},
		{"Released/OtherAttempt", with(liveRecord(), released), claimBy(otherAttempt, oneShot), at, "take over", recorded(takeoverGrant(at, 2, AttemptReleased), at)},
		{"Released/Own", with(liveRecord(), released), claimBy(ownAttempt, oneShot), at, "", attemptEnded},
		{"Completed/OtherAttempt", completedRec, claimBy(otherAttempt, oneShot), at, "", duplicateAnswer(false)},
		{"Completed/Own/ReplyWasLost", completedRec, claimBy(ownAttempt, oneShot), at, "", recorded(sameGrant(0), t0+1)},
		{"Completed/Own/AnotherResult", completedRec, claimBy(ownAttempt, withResult(resultSoldOut)), at, "", duplicateAnswer(true)},
		{"Completed/Own/PlainClaim", completedRec, claimBy(ownAttempt), at, "", duplicateAnswer(true)},
		{"Completed/Own/BodyShredded", with(completedRec, func(r *Record) { r.Completion = resultSold.Without(Shredded) }),
			claimBy(ownAttempt, oneShot), at, "", recorded(sameGrant(0), t0+1)},
		{"Completed/Own/Expired", completedRec, claimBy(ownAttempt, oneShot), expiry, "", recorded(sameGrant(0), t0+1)},
		{"Expired/OtherAttempt", completedRec, claimBy(otherAttempt, oneShot), expiry, "begin anew", recorded(firstGrant(expiry, Fence(expiry)), expiry)},
	})
}

// Invariant I5.
func TestResendReturnsTheSameGrantWhileItsLeaseIsLive(t *testing.T) {
	t.Parallel()
	takeOver := NewSwap(TakeOver, new(liveRecord()), new(claimBy(otherAttempt)))
	takenOver, _ := takeOver.Apply(new(liveRecord()), leaseEnd, 0)
	for _, row := range []struct {
		rule string
		rec  Record
		req  Request
		want Answer
	}{
		{"FirstGrant", liveRecord(), claimBy(ownAttempt), sameGrant(0)},
		{"Takeover", takenOver, claimBy(otherAttempt), takeoverGrant(leaseEnd, 2, LeaseLapsed)},
	} {
		t.Run(row.rule, func(t *testing.T) {
			t.Parallel()
			for _, left := range []time.Duration{lease, lease / 2, tick} {
				want := row.want
				want.Lease = left
				via, _, got := decideAndApply(t, row.rec, &row.req, row.rec.LeaseUntil.Add(-left))
				if d := cmp.Diff(want, got); d != "" || via != "" {
					t.Errorf("%v before the end: written by %q, answer (-want +got):\n%s", left, via, d)
				}
			}
		})
	}
}
