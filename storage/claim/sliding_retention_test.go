package claim

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func sliding(r *Request) { r.Sliding = true }

// With sliding retention, a duplicate extends a completed record to one retention from
// now, but only if that gains at least a step. slideFrom is the first such instant for
// the completed fixture record.
const slideFrom = t0 + Time(retention/SlideShare/tick)

// The columns are: name, stored record, claim, time, the resulting write if any, and the decision.
// "Own" is a claim by the attempt that completed the event, and a one-shot claim carries its result.
func TestDuplicateExtendsACompletedRecordOncePerStep(t *testing.T) {
	t.Parallel()
	completedRec := with(liveRecord(), completed)
	extended := func(a Answer, now Time) Answer { a.ExpiresAt = now.Add(retention); return a }
	longer := with(completedRec, func(r *Record) { r.ExpiresAt = expiry + 9 })
	neverToExpire := with(completedRec, func(r *Record) { r.ExpiresAt = Never })
	recordedAgain := Answer{Decision: Granted, Recorded: true, Attempt: 1, Fence: Fence(t0), ExpiresAt: expiry, EndedAt: t0 + 1}
	runClaimRows(t, []claimRow{
		{"NotSliding", completedRec, claimBy(otherAttempt), expiry - 1, "", duplicateAnswer(false)},
		{"JustBeforeAStep", completedRec, claimBy(otherAttempt, sliding), slideFrom - 1, "", duplicateAnswer(false)},
		{"ExactlyAStep", completedRec, claimBy(otherAttempt, sliding), slideFrom, "slide", extended(duplicateAnswer(false), slideFrom)},
		{"Own", completedRec, claimBy(ownAttempt, sliding), slideFrom, "slide", extended(duplicateAnswer(true), slideFrom)},
		{"OneShot", completedRec, claimBy(otherAttempt, sliding, withResult(resultSold)), slideFrom, "slide", extended(duplicateAnswer(false), slideFrom)},
		{"OwnOneShotIsNoDuplicate", completedRec, claimBy(ownAttempt, sliding, withResult(resultSold)), slideFrom, "", recordedAgain},
		{"OwnOneShotWithAnotherResult", completedRec, claimBy(ownAttempt, sliding, withResult(resultSoldOut)), slideFrom, "slide", extended(duplicateAnswer(true), slideFrom)},
		{"StepIsFromTheStoredExpiry", longer, claimBy(otherAttempt, sliding), slideFrom + 8, "", func() Answer {
			a := duplicateAnswer(false)
			a.ExpiresAt = expiry + 9
			return a
		}()},
		{"NeverExpires", neverToExpire, claimBy(otherAttempt, sliding), expiry, "", func() Answer {
			a := duplicateAnswer(false)
			a.ExpiresAt = Never
			return a
		}()},
		{"JustBeforeExpiry", completedRec, claimBy(otherAttempt, sliding), expiry - 1, "slide", extended(duplicateAnswer(false), expiry-1)},
		{"ExpiredIsAbsent", completedRec, claimBy(otherAttempt, sliding), expiry, "begin anew", firstGrant(expiry, Fence(expiry))},
		{"ExpiredRecordIsNotExtended/Own", completedRec, claimBy(ownAttempt, sliding), expiry, "", duplicateAnswer(true)},
		{"Mismatch", completedRec, claimBy(otherAttempt, sliding, withDigests(changedDigests)), expiry - 1, "", mismatch},
		{"Live", liveRecord(), claimBy(otherAttempt, sliding), t0 + 5, "", heldFor(lease - 5*tick)},
		{"Live/Own", liveRecord(), claimBy(ownAttempt, sliding), t0 + 5, "", sameGrant(lease - 5*tick)},
		{"InDoubt", with(liveRecord(), inDoubt), claimBy(otherAttempt, sliding), expiry - 1, "", doubtful},
		{"Forgotten/Own", with(liveRecord(), forgotten), claimBy(ownAttempt, sliding), expiry - 1, "", attemptEnded},
		{"UsesTheRecordsRetentionNotTheClaims", completedRec, claimBy(otherAttempt, sliding, func(r *Request) { r.Policy.Retention = 1 << 40 }), slideFrom, "slide", extended(duplicateAnswer(false), slideFrom)},
	})
}

// The step is at least a second but at most half the retention, so that even the shortest retention slides.
func TestSlideStepIsASixteenthOfRetentionWithinLimits(t *testing.T) {
	t.Parallel()
	for _, row := range []struct{ retention, step time.Duration }{
		{retention, retention / 16}, {16 * time.Second, time.Second}, {15 * time.Second, time.Second},
		{2 * time.Second, time.Second}, {time.Second, time.Second / 2},
	} {
		rec := with(liveRecord(), completed, func(r *Record) {
			r.Policy.Window, r.Policy.Retention, r.ExpiresAt = row.retention, row.retention, t0.Add(row.retention)
		})
		if at := t0.Add(row.step); rec.shouldSlide(at-1) || !rec.shouldSlide(at) {
			t.Errorf("retention %v: the step is not %v", row.retention, row.step)
		}
	}
}

// Stands means that the decision is valid even if the write fails. It then carries the
// stored expiry. No other write has such a decision.
func TestDuplicateDecisionDoesNotDependOnTheSlideWrite(t *testing.T) {
	t.Parallel()
	completedRec := with(liveRecord(), completed)
	step := Decide(&completedRec, new(claimBy(otherAttempt, sliding)), slideFrom)
	want := duplicateAnswer(false)
	want.Age = slideFrom.Sub(completedRec.ClaimedAt)
	if d := cmp.Diff(want, step.Answer); d != "" || !step.Stands() || step.Swap.Kind != Slide {
		t.Errorf("stands %t, swap %d, answer (-want +got):\n%s", step.Stands(), step.Swap.Kind, d)
	}
	for name, rec := range map[string]Record{"Absent": {}, "Released": with(liveRecord(), released)} {
		if step := Decide(&rec, new(claimBy(otherAttempt, sliding)), slideFrom); step.Stands() {
			t.Errorf("%s: step = %+v, want no decision before the write", name, step)
		}
	}
}
