package doubt

import (
	"encoding/json"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// roundKind is one of the three rounds through a shard.
type roundKind int

const (
	// incremental begins with every look, where the one before began.
	incremental roundKind = iota
	// lookback goes over the last minutes again: for leases of last attempts, whose grace
	// was not over, and for records that were written late, or while a clock went
	// back a little.
	lookback
	// full goes over everything: what was there when nobody watched. It is rare,
	// because every lease that ended leaves a tombstone in a database's index.
	full
	roundKinds
)

// schedules say how each goes.
var schedules = [roundKinds]struct {
	every   time.Duration // from the beginning of one to that of the next
	overlap time.Duration // how much further back than the last one it begins
	all     bool          // it begins at the very beginning
	steps   int           // of a shard and a look, at the most; then the others have their turn
}{
	incremental: {steps: 100},
	lookback:    {every: time.Minute, overlap: CapGrace + 30*time.Second, steps: 20},
	full:        {every: 24 * time.Hour, all: true, steps: 20},
}

// round is how far one of them is. Instants are the store's.
type round struct {
	// Mark: what lapsed before, and could be found, is written.
	Mark claim.Time `json:"mark_us,omitempty"`
	// Began is when the round under way began, and Cursor where it goes on; nil: none
	// is under way.
	Began  claim.Time `json:"began_us,omitempty"`
	Cursor []byte     `json:"cursor,omitempty"`
}

// due reports whether there is something to do at now. A clock that went back does
// not put it off.
func (r *round) due(k roundKind, now claim.Time) bool {
	return r.Cursor != nil || r.Mark == 0 || now < r.Mark || now >= r.Mark.Add(schedules[k].every)
}

// after is the end of the earliest lease that it looks at.
func (r *round) after(k roundKind) claim.Time {
	if schedules[k].all {
		return 0
	}
	return max(r.Mark.Add(-schedules[k].overlap), 0)
}

// advance notes a step that was made at now and has written what it found.
func (r *round) advance(cursor []byte, now claim.Time) {
	if r.Cursor == nil {
		r.Began = now
	}
	if r.Cursor = cursor; cursor == nil {
		r.Mark = r.Began
	}
}

// progress is how far one shard is: the cursor of its lease, as JSON.
type progress [roundKinds]round

// initialProgress is the progress of a shard that nobody watched before: all that is there is
// for the full round, which is due at once, and what comes for the others.
func initialProgress(now claim.Time) (p progress) {
	p[incremental].Mark, p[lookback].Mark = now, now
	return p
}

// decode reads what encode wrote. Whatever else it finds, another version's or
// nothing at all, is a shard that nobody watched before.
func decode(cursor []byte, now claim.Time) progress {
	var p progress
	if json.Unmarshal(cursor, &p) != nil || p[incremental].Mark == 0 {
		return initialProgress(now)
	}
	return p
}

func (p *progress) encode() []byte {
	doc, err := json.Marshal(p)
	if err != nil || len(doc) > registry.LeaseCursorMax { // cursors are short
		return nil
	}
	return doc
}

// shouldMark reports whether a record that was found is to be put in doubt now.
func shouldMark(r *claim.Record, now claim.Time) bool {
	return r.Overdue(now) && (r.Policy.Hold || now >= r.LeaseUntil.Add(CapGrace))
}
