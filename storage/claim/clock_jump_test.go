package claim

import (
	"testing"
	"time"
)

// A grant that was written while the clock was ahead has a lease that ends too late.
// The next claim moves it back (Redate), but never below what the owner was promised.
// ahead is how fast the clock was. Up to SkewMax is tolerated. holdMax limits how long renewals can
// extend a lease. A first lease may exceed it, so such a lease is only cut to LeaseMax.
func TestLeaseGrantedUnderAFastClockIsCutToItsPromisedLength(t *testing.T) {
	t.Parallel()
	const far = 120 * time.Hour
	for name, c := range map[string]struct{ lease, holdMax, ahead, wantRemaining time.Duration }{
		"ordinary lease":                             {time.Minute, time.Hour, 0, time.Minute},
		"within the skew allowance":                  {time.Minute, time.Hour, SkewMax, time.Minute + SkewMax},
		"clock far ahead":                            {time.Minute, time.Hour, far, time.Minute},
		"lease longer than holdMax":                  {LeaseMax, time.Hour, 0, LeaseMax},
		"clock far ahead, lease longer than holdMax": {2 * time.Hour, time.Hour, far, LeaseMax},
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
		if promised != c.wantRemaining || a.Decision != HeldByOther || a.RetryAfter != c.wantRemaining || rec.Fence != Fence(t0) {
			t.Errorf("%s: the owner was promised %v, and another attempt gets %+v; want %v", name, promised, a, c.wantRemaining)
		}
	}
}

// A client waits before it checks whether an in-doubt event took effect. It counts that delay by
// Doubt.Age, the time since the lease expired, which must not stay at zero until the clock catches up.
// A lease that ends within SkewMax is left as it is.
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
