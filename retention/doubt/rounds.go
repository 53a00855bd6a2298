package doubt

import (
	"encoding/json"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// The monitor scans each shard of the store periodically for claims to mark as in doubt. A round is
// one search of a shard for leases that expired between some start time and now. It proceeds in
// steps of one store call each, and can span several scans.

// roundKind determines a round's start time and how often it runs.
type roundKind int

const (
	// incremental runs on every scan and covers the time since the previous round began.
	incremental roundKind = iota
	// lookback rereads the last few minutes. The claim of an event's last allowed attempt is not
	// marked until CapGrace after its lease expires, and by then the incremental rounds have moved
	// past it. lookback finds such claims, and records written late or while the clock stepped
	// back.
	lookback
	// full covers all time, including periods without a monitor. It runs rarely, because it must
	// skip the tombstone that each finished lease leaves in a database's index.
	full
	roundKinds
)

// halfDoneEvery replaces the full round's interval while events with finished steps wait for their expiry.
// The store indexes them by their lease, which the other rounds have passed long before.
const halfDoneEvery = time.Hour

var schedules = [roundKinds]struct {
	every   time.Duration // interval between round starts
	overlap time.Duration // how far before round.Mark the searched period starts
	all     bool          // ignore round.Mark and search from time 0
	steps   int           // limit on store calls per shard and scan
}{
	incremental: {steps: 100},
	lookback:    {every: time.Minute, overlap: CapGrace + 30*time.Second, steps: 20},
	full:        {every: 24 * time.Hour, all: true, steps: 20},
}

// round is the progress of one kind of round. Times are store time.
type round struct {
	// Mark is a watermark: the last finished round covered expiries up to it. It is when that round
	// began, or the earliest expiry whose holder still had time to report.
	Mark claim.Time `json:"mark_us,omitempty"`
	// Began and Cursor describe the current round. Cursor is nil between rounds.
	Began  claim.Time `json:"began_us,omitempty"`
	Cursor []byte     `json:"cursor,omitempty"`
	// HalfDone is set on the full round if, since it last began, any round has passed a record that is not due yet.
	HalfDone bool `json:"half_done,omitempty"`
}

// due reports whether to start or continue a round. A round is also due if the clock has stepped
// back.
func (r *round) due(k roundKind, now claim.Time) bool {
	every := schedules[k].every
	if r.HalfDone {
		every = halfDoneEvery
	}
	return r.Cursor != nil || r.Mark == 0 || now < r.Mark || now >= r.Mark.Add(every)
}

// after returns the earliest lease expiry that the round covers.
func (r *round) after(k roundKind) claim.Time {
	if schedules[k].all {
		return 0
	}
	return max(r.Mark.Add(-schedules[k].overlap), 0)
}

// advance moves the round past a step, which has dealt with its leases that expired before covered.
func (r *round) advance(cursor []byte, covered claim.Time) {
	if r.Cursor == nil || covered < r.Began {
		r.Began = covered
	}
	if r.Cursor = cursor; cursor == nil {
		r.Mark = r.Began
	}
}

// progress is a shard's scan state. It is stored as JSON in the registry lease that assigns the
// shard to a server.
type progress [roundKinds]round

// initialProgress is for a shard that was never scanned. It leaves past expiries to the full round,
// which is due at once.
func initialProgress(now claim.Time) (p progress) {
	p[incremental].Mark, p[lookback].Mark = now, now
	return p
}

// decodeProgress treats missing or unreadable progress as a shard that was never scanned.
func decodeProgress(cursor []byte, now claim.Time) progress {
	var p progress
	if json.Unmarshal(cursor, &p) != nil || p[incremental].Mark == 0 {
		return initialProgress(now)
	}
	return p
}

func (p *progress) encode() []byte {
	doc, err := json.Marshal(p)
	if err != nil || len(doc) > registry.LeaseCursorMax { // should not happen, because cursors are short
		return nil
	}
	return doc
}
