package claim

import "time"

// After its clock jumps ahead, a store does not know whether the old or the new time is right, so
// it uses both. It decides what has expired by the earlier time, the parameter `now`. It computes
// new timestamps and deadlines from the later time, the parameter `dated`. Whichever is right, no
// lease or record expires early. Without a jump the two are equal.

// FreshDated returns the record for an event's first claim, like Fresh. Its timestamps come from
// the later time, and its fencing token from the earlier one.
func FreshDated(r *Request, now, dated Time, floor Fence) Record {
	rec := Fresh(r, dated, floor)
	rec.Fence = max(Fence(now), floor)
	return rec
}

// extendExpiryDated extends the record's expiry after a write, counting from `dated`. After a clock
// jump it also restarts the retention period, so that the skipped time does not count against the
// record's retention.
func (r *Record) extendExpiryDated(now, dated Time) {
	r.extendExpiry(dated)
	if dated > now {
		r.ExpiresAt = max(r.ExpiresAt, dated.Add(r.Policy.Retention))
	}
}

// postdated returns how much too late the lease's deadlines are, if it was granted while the clock
// was ahead. Otherwise it returns 0. It measures this on HoldUntil, the time past which the lease
// cannot be renewed: if a grant made now could be held until 13:00 at most, and HoldUntil is 15:00,
// the result is two hours. The lease of a record in doubt should have ended by now.
func (r *Record) postdated(now Time) time.Duration {
	if excess := r.LeaseUntil.Sub(now); r.State == InDoubt && excess > SkewMax {
		return excess
	}
	longest := r.Policy.HoldMax
	if r.LeaseUntil == r.HoldUntil { // a first lease may be longer than HoldMax, which only limits renewals
		longest = max(longest, LeaseMax)
	}
	if excess := r.HoldUntil.Sub(now.Add(longest)); excess > SkewMax && r.Live(now.Add(excess)) {
		return excess
	}
	return 0
}

// leaseLeft returns the remaining lease time that the owner can rely on. Time that a clock jump
// added to the lease does not count, because redate may shorten the lease by that much.
func (r *Record) leaseLeft(now Time) time.Duration {
	return r.LeaseUntil.Sub(now) - r.postdated(now)
}

// redate shortens a lease that was granted while the clock was ahead, so that a crashed worker does
// not block its event for the length of the jump.
func (r *Record) redate(now Time) {
	excess := r.postdated(now)
	r.LeaseUntil, r.HoldUntil = r.LeaseUntil.Add(-excess), r.HoldUntil.Add(-excess)
}
