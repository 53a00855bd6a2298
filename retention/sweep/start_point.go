package sweep

import (
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// A run is one sweep through a shard's expiry index, from older to newer expiry times. Deleted
// records leave tombstones at the head of that index, which are slow to skip, so a run normally
// starts where the previous one ended.

const (
	// overlap is the range of expiry times that consecutive runs both scan. The store's query and
	// its clock reading are not simultaneous, so without an overlap some records could be missed.
	overlap = 5 * time.Second
	// headEvery is the interval between full scans, which start at the head of the expiry index.
	// headRetry is the delay before an unfinished full scan is retried.
	headEvery, headRetry = 24 * time.Hour, time.Hour
)

// startPoint tracks where in the expiry index a shard's next run starts. That point is in the past,
// and a normal write sets an expiry at least one redelivery window in the future, so runs skip no
// such record. A daily full scan finds records that an import or a clock jump put before the point.
//
// Stored progress may lack these fields. That is safe, because the next run then starts at the head.
type startPoint struct {
	// After is the expiry at which the current run started, or 0 for a full scan.
	After claim.Time `json:"after_us,omitempty"`
	// Reached is the expiry up to which the current run will have deleted every record. When the
	// run ends, it is copied to the From field.
	Reached claim.Time `json:"reached_us,omitempty"`
	// From is where the next run starts.
	From claim.Time `json:"from_us,omitempty"`
	// HeadAt is when the next full scan is due.
	HeadAt claim.Time `json:"head_us,omitempty"`
}

// headDue reports whether a full scan is due. It is also due if the clock has stepped back so far
// that HeadAt is over a day away.
func (p *startPoint) headDue(now claim.Time) bool {
	return now >= p.HeadAt || p.HeadAt > now.Add(headEvery+overlap)
}

// start begins a run, at the head or where the previous one ended.
func (p *startPoint) start(now claim.Time, head bool) {
	p.After, p.Reached = p.From, claim.Never
	if head {
		p.After, p.HeadAt = 0, now.Add(headRetry)
	}
}

// advance records the result of one Store.Sweep call. It makes the next run revisit records that
// were due but not deleted, such as locked rows.
func (p *startPoint) advance(s *storage.Swept, grace time.Duration) {
	p.Reached = min(p.Reached, max(s.Now.Add(-grace-overlap), 0))
	if s.Deleted < s.Due {
		p.Reached = min(p.Reached, s.OldestDue)
	}
	if s.Cursor != nil {
		return
	}
	if p.From = p.Reached; p.After == 0 {
		p.HeadAt = s.Now.Add(headEvery)
	}
}
