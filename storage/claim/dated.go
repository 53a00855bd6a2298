package claim

import "time"

// After a clock jumps ahead, a store has two candidates for the time. It checks
// guards against the earlier one, now, and dates writes by the later one, dated.
// Nothing then ends early, whichever is right. Normally the two are equal.

// FreshDated is Fresh for a write that is dated at or after now.
func FreshDated(r *Request, now, dated Time, floor Fence) Record {
	rec := Fresh(r, dated, floor)
	rec.Fence = max(Fence(now), floor)
	return rec
}

// keepDated applies the expiry rule. The first claim may predate the jump, so a
// postdated write also restarts the retention.
func (r *Record) keepDated(now, dated Time) {
	r.keep(dated)
	if dated > now {
		r.ExpiresAt = max(r.ExpiresAt, dated.Add(r.Policy.Retention))
	}
}

// postdated returns how much later a lease ends than it could if it were granted
// now. That is 0 unless a clock that was ahead dated it.
func (r *Record) postdated(now Time) time.Duration {
	longest := r.Policy.HoldMax
	if r.LeaseUntil == r.HoldUntil { // the lease itself may exceed HoldMax
		longest = max(longest, LeaseMax)
	}
	if excess := r.HoldUntil.Sub(now.Add(longest)); excess > SkewMax && r.Live(now.Add(excess)) {
		return excess
	}
	return 0
}

// leaseLeft is how long the owner can rely on its lease, even after a Redate.
func (r *Record) leaseLeft(now Time) time.Duration {
	return r.LeaseUntil.Sub(now) - r.postdated(now)
}

// redate restarts a postdated lease at now, so that a crashed worker does not
// block its key for the length of the jump.
func (r *Record) redate(now Time) {
	excess := r.postdated(now)
	r.LeaseUntil, r.HoldUntil = r.LeaseUntil.Add(-excess), r.HoldUntil.Add(-excess)
}
