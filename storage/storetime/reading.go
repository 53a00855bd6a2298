package storetime

import (
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// Reading is the current store time and its distance from the store's wall clock. Store time
// normally equals the clock, but stops following a clock that has jumped (a suspect clock).
type Reading struct {
	Now claim.Time
	// Offset is the clock minus Now while the clock is suspect, and otherwise 0.
	Offset time.Duration
}

// Suspect reports whether store time has stopped following the clock.
func (r Reading) Suspect() bool { return r.Offset != 0 }

// Behind reports whether the clock is so far behind store time that the store
// decides no claims.
func (r Reading) Behind() bool { return r.Offset < -JumpMax }

// Latest returns the later of store time and the clock. Writes use it as their timestamp.
func (r Reading) Latest() claim.Time { return r.Now.Add(max(r.Offset, 0)) }

// For returns the time from which callers compute how long rec and its lease have left. It differs
// from Now only while a suspect clock is ahead, when either time may be the right one.
//
// In case the clock is right, the result is as close to Latest as possible: overstating the time
// left would make workers renew leases, and duplicates extend retention, too late. In case store
// time is right, the result stops short of any expiry that Now has not reached.
func (r Reading) For(rec *claim.Record) claim.Time {
	end := r.Now
	switch {
	case rec.Live(r.Now):
		end = rec.LeaseUntil.Add(-claim.LeaseMin)
	case rec.State == claim.Completed:
		end = rec.ExpiresAt - 1
	}
	return max(r.Now, min(r.Latest(), end))
}
