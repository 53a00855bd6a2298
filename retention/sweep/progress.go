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

// progress is the sweep state of one shard, a part of the store's records. A server locks the shard
// with a registry.Lease while it sweeps, and saves this state as JSON in that lease's Cursor. A run
// is one sweep through the whole shard, in steps of one store call each. An expired key becomes
// deletable after a grace period. Times are store time.
type progress struct {
	// Cursor is where the current run resumes. It is nil between runs.
	Cursor []byte `json:"cursor,omitempty"`
	startPoint
	// Began is when the latest run started, and Saved is when it took its latest step. Done is when
	// a run last finished.
	Began claim.Time `json:"began_us,omitempty"`
	Saved claim.Time `json:"saved_us,omitempty"`
	Done  claim.Time `json:"done_us,omitempty"`
	// Run counts the keys deleted by the latest run. Looked and Deleted count the keys examined and
	// deleted by all runs. A crash can lose the last few seconds of these counts.
	Run     int64 `json:"run,omitempty"`
	Looked  int64 `json:"looked,omitempty"`
	Deleted int64 `json:"deleted,omitempty"`
	// Oldest is the earliest expiry in the latest batch of deletable keys. Left is the earliest
	// expiry among the keys that were kept because of their grace period. Each is 0 if there were
	// no such keys.
	Oldest claim.Time `json:"oldest_us,omitempty"`
	Left   claim.Time `json:"left_us,omitempty"`
	// Expiring is the keys per second that became deletable between the last two finished runs.
	Expiring float64 `json:"expiring,omitempty"`
	// Error is why the latest attempt to sweep the shard failed, or empty.
	Error string `json:"error,omitempty"`
}

// decodeProgress parses saved progress. If it is missing or unreadable, the shard's sweep starts over,
// which only costs time.
func decodeProgress(cursor []byte) progress {
	var p progress
	if err := json.Unmarshal(cursor, &p); err != nil {
		return progress{}
	}
	return p
}

func (p *progress) encode() []byte {
	doc, err := json.Marshal(p)
	if err != nil || len(doc) > registry.LeaseCursorMax { // should not happen: Expiring is finite and cursors are short
		return nil
	}
	return doc
}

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

// lag returns an upper bound on how long a deletable key has been waiting. It returns 0 for a shard
// that was never swept.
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

const errorBytesMax = 200

// errorSummary returns a short text for progress.Error. Pauses and cancellations yield "".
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
