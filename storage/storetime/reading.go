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

// For returns the current time to use when computing how long rec and its lease have left. Normally
// that is Now.
//
// After a suspect jump forward, either the clock or Now may be right. For then prefers the clock,
// which leaves less time. If it overstated the time left, workers would renew leases too late, and
// duplicates would extend retention too late. But the clock may be wrong, so the result stays just
// before any expiry that Now has not reached: a live lease never looks expired.
func (r Reading) For(rec *claim.Record) claim.Time {
	end := r.Now
	switch {
	case rec.Live(r.Now):
		end = rec.LeaseUntil.Add(-claim.LeaseMin)
	case rec.State == claim.Completed, rec.State == claim.Released && len(rec.Progress) > 0: // a retry is scheduled by the clock too
		end = rec.ExpiresAt - 1
	}
	return max(r.Now, min(r.Latest(), end))
}
