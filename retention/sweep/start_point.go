package sweep

import (
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

const (
	// overlap is how far a run starts before the expiry that the previous one
	// reached. It covers the moment between a store's search and its clock reading.
	overlap = 5 * time.Second
	// headEvery is how often a run starts at the head of the index, and headRetry
	// how soon it does so again if that run did not finish.
	headEvery, headRetry = 24 * time.Hour, time.Hour
)

// startPoint is where a shard's runs start. Deleted records leave tombstones at the
// head of the expiry index, so a run starts where the previous one ended.
//
// No write puts a record behind that point, because every write keeps a record
// for at least one more window. Only an import or a step of the clock can, and a
// daily run from the head finds those records. The zero value starts at the head.
// Servers of earlier releases drop these fields, which is therefore safe.
type startPoint struct {
	// After is storage.Sweep.After of the current run.
	After claim.Time `json:"after_us,omitempty"`
	// Reached is the expiry before which the current run leaves nothing due.
	// It becomes From when the run ends.
	Reached claim.Time `json:"reached_us,omitempty"`
	// From is where the next run starts.
	From claim.Time `json:"from_us,omitempty"`
	// HeadAt is when the next run from the head is due.
	HeadAt claim.Time `json:"head_us,omitempty"`
}

// headDue reports whether the daily run is due. A clock that stepped back does
// not put it off.
func (r *startPoint) headDue(now claim.Time) bool {
	return now >= r.HeadAt || r.HeadAt > now.Add(headEvery+overlap)
}

// start begins a run, at the head or where the previous one ended.
func (r *startPoint) start(now claim.Time, head bool) {
	r.After, r.Reached = r.From, claim.Never
	if head {
		r.After, r.HeadAt = 0, now.Add(headRetry)
	}
}

// advance records a step. The next run revisits records that were due but not deleted, such as
// locked rows.
func (r *startPoint) advance(s *storage.Swept, grace time.Duration) {
	r.Reached = min(r.Reached, max(s.Now.Add(-grace-overlap), 0))
	if s.Deleted < s.Due {
		r.Reached = min(r.Reached, s.OldestDue)
	}
	if s.Cursor != nil {
		return
	}
	if r.From = r.Reached; r.After == 0 {
		r.HeadAt = s.Now.Add(headEvery)
	}
}
