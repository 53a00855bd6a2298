package apply

import (
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// Bounds are the inclusive upper bounds of the buckets in Effect.Shifts.
var Bounds = [...]time.Duration{time.Hour, 24 * time.Hour, 7 * 24 * time.Hour, 30 * 24 * time.Hour}

// Effect counts how a new redelivery window and retention change existing records. Even a shorter
// retention expires no record immediately: a shortened record is kept for at least one more
// redelivery window.
type Effect struct {
	Looked int64
	// Unchanged counts records that are already up to date or expired.
	Unchanged int64
	// Longer and Shorter count records whose expiry moves later or earlier.
	Longer, Shorter int64
	// SameExpiry counts records that change without expiring at a different time. Either only their
	// window changes, or they are in doubt and never expire.
	SameExpiry int64
	// Shifts is a histogram of how far expiries move. The last bucket is above all Bounds.
	Shifts [len(Bounds) + 1]Shift
}

// Shift is one bucket of Effect.Shifts.
type Shift struct{ Longer, Shorter int64 }

func (e *Effect) count(t *Target, rec *claim.Record, now claim.Time) {
	e.Looked++
	next, changes := t.updated(rec, now)
	shift := next.ExpiresAt.Sub(rec.ExpiresAt)
	bucket := 0
	for bucket < len(Bounds) && shift.Abs() > Bounds[bucket] {
		bucket++
	}
	switch {
	case !changes:
		e.Unchanged++
	case shift == 0 || rec.Effective(now) == claim.InDoubt:
		e.SameExpiry++
	case shift > 0:
		e.Longer++
		e.Shifts[bucket].Longer++
	default:
		e.Shorter++
		e.Shifts[bucket].Shorter++
	}
}

// Plus returns the sum of e and o.
func (e Effect) Plus(o *Effect) Effect {
	e.Looked += o.Looked
	e.Unchanged += o.Unchanged
	e.Longer += o.Longer
	e.Shorter += o.Shorter
	e.SameExpiry += o.SameExpiry
	for i := range e.Shifts {
		e.Shifts[i].Longer += o.Shifts[i].Longer
		e.Shifts[i].Shorter += o.Shifts[i].Shorter
	}
	return e
}
