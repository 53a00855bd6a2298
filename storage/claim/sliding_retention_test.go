package claim

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func sliding(r *Request) { r.Sliding = true }

// slideFrom is the first instant at which a duplicate of live(), completed,
// gains a step.
const slideFrom = t0 + Time(kept/SlideShare/tick)

// TestDecideSlides: who extends a completed record, from when, and what the
// claim is answered either way.
func TestDecideSlides(t *testing.T) {
	t.Parallel()
	over := with(live(), completed)
	extended := func(a Answer, now Time) Answer { a.ExpiresAt = now.Add(kept); return a }
	longer := with(over, func(r *Record) { r.ExpiresAt = expiry + 9 })
	neverToExpire := with(over, func(r *Record) { r.ExpiresAt = Never })
	recordedAgain := Answer{Decision: Granted, Recorded: true, Attempt: 1, Fence: Fence(t0), ExpiresAt: expiry, EndedAt: t0 + 1}
	runClaims(t, []claimRow{
		{"NotSliding", over, ask(other), expiry - 1, "", replay(false)},
		{"JustBeforeAStep", over, ask(other, sliding), slideFrom - 1, "", replay(false)},
		{"ExactlyAStep", over, ask(other, sliding), slideFrom, "slide", extended(replay(false), slideFrom)},
		{"Own", over, ask(mine, sliding), slideFrom, "slide", extended(replay(true), slideFrom)},
		{"OneShot", over, ask(other, sliding, recording(sold)), slideFrom, "slide", extended(replay(false), slideFrom)},
		{"OwnOneShotIsNoDuplicate", over, ask(mine, sliding, recording(sold)), slideFrom, "", recordedAgain},
		{"OwnOneShotWithAnotherResult", over, ask(mine, sliding, recording(soldOut)), slideFrom, "slide", extended(replay(true), slideFrom)},
		{"StepIsFromTheStoredExpiry", longer, ask(other, sliding), slideFrom + 8, "", func() Answer {
			a := replay(false)
			a.ExpiresAt = expiry + 9
			return a
		}()},
		{"NeverExpires", neverToExpire, ask(other, sliding), expiry, "", func() Answer {
			a := replay(false)
			a.ExpiresAt = Never
			return a
		}()},
		{"JustBeforeExpiry", over, ask(other, sliding), expiry - 1, "slide", extended(replay(false), expiry-1)},
		{"ExpiredIsAbsent", over, ask(other, sliding), expiry, "begin anew", first(expiry, Fence(expiry))},
		{"ExpiredStaysSo/Own", over, ask(mine, sliding), expiry, "", replay(true)},
		{"Mismatch", over, ask(other, sliding, digests(changed)), expiry - 1, "", mismatch},
		{"Live", live(), ask(other, sliding), t0 + 5, "", heldFor(lease - 5*tick)},
		{"Live/Own", live(), ask(mine, sliding), t0 + 5, "", again(lease - 5*tick)},
		{"InDoubt", with(live(), inDoubt), ask(other, sliding), expiry - 1, "", doubtful},
		{"Forgotten/Own", with(live(), forgotten), ask(mine, sliding), expiry - 1, "", ended},
		{"TheRecordsOwnRetention", over, ask(other, sliding, func(r *Request) { r.Policy.Retention = 1 << 40 }), slideFrom, "slide", extended(replay(false), slideFrom)},
	})
}

// TestSlideStep: at least a second, and of a short retention at most half, so
// that even the shortest slides.
func TestSlideStep(t *testing.T) {
	t.Parallel()
	for _, row := range []struct{ retention, step time.Duration }{
		{kept, kept / 16}, {16 * time.Second, time.Second}, {15 * time.Second, time.Second},
		{2 * time.Second, time.Second}, {time.Second, time.Second / 2},
	} {
		rec := with(live(), completed, func(r *Record) {
			r.Policy.Window, r.Policy.Retention, r.ExpiresAt = row.retention, row.retention, t0.Add(row.retention)
		})
		if at := t0.Add(row.step); rec.shouldSlide(at-1) || !rec.shouldSlide(at) {
			t.Errorf("retention %v: the step is not %v", row.retention, row.step)
		}
	}
}

// TestSlideAnswerStands: the answer beside a Slide is the duplicate, with the
// expiry that is known to be stored; beside every other write there is none yet.
func TestSlideAnswerStands(t *testing.T) {
	t.Parallel()
	over := with(live(), completed)
	step := Decide(&over, new(ask(other, sliding)), slideFrom)
	want := replay(false)
	want.Age = slideFrom.Sub(over.ClaimedAt)
	if d := cmp.Diff(want, step.Answer); d != "" || !step.Stands() || step.Swap.Kind != Slide {
		t.Errorf("stands %t, swap %d, answer (-want +got):\n%s", step.Stands(), step.Swap.Kind, d)
	}
	for name, rec := range map[string]Record{"Absent": {}, "Released": with(live(), released)} {
		if step := Decide(&rec, new(ask(other, sliding)), slideFrom); step.Stands() {
			t.Errorf("%s: an answer stands before its write: %+v", name, step)
		}
	}
}
