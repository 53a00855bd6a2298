package claim

import "time"

// With sliding retention, a duplicate restarts the retention of a completed record. To avoid a
// write for every duplicate, the expiry moves only in steps of a minimum size.

const (
	// SlideShare sets the minimum step to Retention/SlideShare, so a record is rewritten at most
	// SlideShare times per retention period.
	SlideShare = 16
	// SlideMin keeps steps from being tiny: a step is at least min(SlideMin, Retention/2).
	SlideMin = time.Second
)

// shouldSlide reports whether a duplicate at the given time would postpone the expiry by at least
// the minimum step. An expired record is never extended, because claims may already have treated it
// as absent.
func (r *Record) shouldSlide(now Time) bool {
	step := max(r.Policy.Retention/SlideShare, min(SlideMin, r.Policy.Retention/2))
	return r.slidable(now) && now.Add(r.Policy.Retention) >= r.ExpiresAt.Add(step)
}

func (r *Record) slidable(now Time) bool { return r.State == Completed && now < r.ExpiresAt }

// withSlide returns the answer to a claim, together with a write that postpones the record's expiry
// if one is due. The answer stands even if that write fails.
func withSlide(a Answer, rec *Record, r *Request, now Time) Step {
	step := finalStep(a)
	if r.Sliding && a.Decision == Duplicate && rec.shouldSlide(now) {
		step.Swap = NewSwap(Slide, rec, nil)
	}
	return step
}
