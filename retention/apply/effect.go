package apply

import (
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// Bounds are the classes of shifts: an expiry moves by no more than each.
var Bounds = [...]time.Duration{time.Hour, 24 * time.Hour, 7 * 24 * time.Hour, 30 * 24 * time.Hour}

// Effect is what a policy does to records. None is forgotten at once: each is kept
// for a window from when it changes.
type Effect struct {
	Looked int64
	// Unchanged follow already, or are expired.
	Unchanged int64
	// Longer and Shorter are kept for longer or less long than before.
	Longer, Shorter int64
	// SameExpiry change all the same: in their window, or while in doubt, which never
	// expires.
	SameExpiry int64
	// Shifts are Longer and Shorter by how much; the last is beyond all Bounds.
	Shifts [len(Bounds) + 1]Shift
}

// Shift counts the records of one class.
type Shift struct{ Longer, Shorter int64 }

// count adds what t does to one record.
func (e *Effect) count(t *Target, rec *claim.Record, now claim.Time) {
	e.Looked++
	next, changes := t.updated(rec, now)
	by := next.ExpiresAt.Sub(rec.ExpiresAt)
	class := 0
	for class < len(Bounds) && by.Abs() > Bounds[class] {
		class++
	}
	switch {
	case !changes:
		e.Unchanged++
	case by == 0 || rec.Effective(now) == claim.InDoubt:
		e.SameExpiry++
	case by > 0:
		e.Longer++
		e.Shifts[class].Longer++
	default:
		e.Shorter++
		e.Shifts[class].Shorter++
	}
}

// Plus returns the sum of both.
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
