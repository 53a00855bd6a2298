package sweep

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// progress is how far one shard is. It is the cursor of the shard's lease, as
// JSON, and read by every server. Instants are the store's.
type progress struct {
	// Cursor is where the run goes on; nil: it is at its end.
	Cursor []byte `json:"cursor,omitempty"`
	startPoint
	// Began is when the last run began, Saved when its last step was made, and
	// Done when a run last came to its end.
	Began claim.Time `json:"began_us,omitempty"`
	Saved claim.Time `json:"saved_us,omitempty"`
	Done  claim.Time `json:"done_us,omitempty"`
	// Run is what the last run deleted. Looked and Deleted are of all runs; what
	// a server did within seconds of its death is missing.
	Run     int64 `json:"run,omitempty"`
	Looked  int64 `json:"looked,omitempty"`
	Deleted int64 `json:"deleted,omitempty"`
	// Oldest is the earliest expiry among the keys that were last found due, and
	// Left among those whose grace was not over. 0: there was none.
	Oldest claim.Time `json:"oldest_us,omitempty"`
	Left   claim.Time `json:"left_us,omitempty"`
	// Expiring is how many keys per second came due between the last two ends.
	Expiring float64 `json:"expiring,omitempty"`
	// Error is why the last turn ended early; "": it did not.
	Error string `json:"error,omitempty"`
}

// decode reads what encode wrote. Whatever else it finds, another version's or
// nothing at all, is a shard that was never swept: sweeping it again costs time
// and nothing else.
func decode(cursor []byte) progress {
	var p progress
	if err := json.Unmarshal(cursor, &p); err != nil {
		return progress{}
	}
	return p
}

func (p *progress) encode() []byte {
	doc, err := json.Marshal(p)
	if err != nil || len(doc) > registry.LeaseCursorMax { // Expiring is finite, and cursors are short
		return nil
	}
	return doc
}

// addStep takes in what a step did.
func (p *progress) addStep(s *storage.Swept) {
	if p.Began == 0 {
		p.Began = s.Now
	}
	p.Cursor, p.Saved, p.Left = s.Cursor, s.Now, s.OldestExpired
	p.Run += int64(s.Deleted)
	p.Looked += int64(s.Looked)
	p.Deleted += int64(s.Deleted)
	if s.Due > 0 {
		p.Oldest = s.OldestDue
	}
	if s.Cursor != nil {
		return
	}
	if p.Done > 0 && s.Now > p.Done {
		p.Expiring = float64(p.Run) / s.Now.Sub(p.Done).Seconds()
	}
	p.Done, p.Oldest = s.Now, 0
}

// lag is for how long, at most, a key of the shard has been due at now and is
// there still: since the oldest one that was found was due, or since nothing was
// left. 0 for a shard that was never swept.
func (p *progress) lag(now claim.Time, grace time.Duration) time.Duration {
	since := p.Done
	switch {
	case p.Cursor != nil && p.Oldest > 0:
		since = p.Oldest.Add(grace)
	case p.Left > 0:
		since = max(since, p.Left.Add(grace))
	}
	if since == 0 {
		return 0
	}
	return max(now.Sub(since), 0)
}

// errorBytesMax keeps the reason of a failure a line.
const errorBytesMax = 200

// errorSummary is what is kept of why a turn ended.
func errorSummary(err error) string {
	if err == nil || errors.Is(err, ErrPaused) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return ""
	}
	for _, known := range []error{storage.ErrClockSuspect, storage.ErrUnavailable, storage.ErrUnknown, storage.ErrDamaged} {
		if errors.Is(err, known) {
			return known.Error()
		}
	}
	text := err.Error()
	return text[:min(len(text), errorBytesMax)]
}
