package claim

import (
	"testing"
	"time"
)

func TestRedate(t *testing.T) {
	t.Parallel()
	const far = 120 * time.Hour
	for name, c := range map[string]struct{ lease, holdMax, ahead, left time.Duration }{
		"ordinary lease":             {time.Minute, time.Hour, 0, time.Minute},
		"within the skew allowance":  {time.Minute, time.Hour, SkewMax, time.Minute + SkewMax},
		"postdated":                  {time.Minute, time.Hour, far, time.Minute},
		"longer than the hold":       {LeaseMax, time.Hour, 0, LeaseMax},
		"postdated, beyond the hold": {2 * time.Hour, time.Hour, far, LeaseMax},
	} {
		r := Request{Attempt: AttemptID{1}, InsertBefore: Never, Lease: c.lease, Policy: DefaultPolicy()}
		r.Policy.HoldMax = c.holdMax
		rec := FreshDated(&r, t0, t0.Add(c.ahead), 0)
		promised := Decide(&rec, &r, t0).Answer.Lease

		r.Attempt = AttemptID{2}
		if step := Decide(&rec, &r, t0); step.Swap.Kind == Redate {
			rec, _ = step.Swap.Apply(&rec, t0, 0)
		}
		a := Decide(&rec, &r, t0).Answer
		if promised != c.left || a.Decision != HeldByOther || a.RetryAfter != c.left || rec.Fence != Fence(t0) {
			t.Errorf("%s: the owner was promised %v, and another attempt gets %+v; want %v", name, promised, a, c.left)
		}
	}
}

func TestRecoveryDelayRestartsAfterAClockWasAhead(t *testing.T) {
	t.Parallel()
	for ahead, age := range map[time.Duration]time.Duration{120 * time.Hour: time.Minute, SkewMax - time.Second: 0} {
		r := Request{Attempt: AttemptID{1}, InsertBefore: Never, Lease: time.Second, Policy: DefaultPolicy()}
		r.Policy.Hold = true
		rec := Fresh(&r, t0.Add(ahead), 0)
		rec.State = InDoubt

		r.Attempt = AttemptID{2}
		if step := Decide(&rec, &r, t0); step.Swap.Kind == Redate {
			rec, _ = step.Swap.Apply(&rec, t0, 0)
		}
		if a := Decide(&rec, &r, t0.Add(time.Minute)).Answer; a.Doubt == nil || a.Doubt.Age != age || rec.State != InDoubt {
			t.Errorf("%v ahead: a minute later, the doubt is %+v; want the age %v", ahead, a.Doubt, age)
		}
	}
}
