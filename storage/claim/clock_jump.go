package claim

import "time"

// After its clock jumps ahead, a store does not know whether the old or the new time is right. It
// checks guards against the earlier time (now) and timestamps writes with the later one (dated), so
// that no lease or record expires early. Normally the two are equal.

// FreshDated is Fresh for a write that is dated at or after now.
func FreshDated(r *Request, now, dated Time, floor Fence) Record {
	rec := Fresh(r, dated, floor)
	rec.Fence = max(Fence(now), floor)
	return rec
}

// extendExpiryDated is extendExpiry for a write timestamped with dated. If dated is later than now,
// it also restarts the retention, because the first claim may predate the jump.
func (r *Record) extendExpiryDated(now, dated Time) {
	r.extendExpiry(dated)
	if dated > now {
		r.ExpiresAt = max(r.ExpiresAt, dated.Add(r.Policy.Retention))
	}
}

// postdated returns how far the lease exceeds the longest one that could be granted now. It is 0
// unless the lease was granted while the clock was ahead.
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
