package sweep

import (
	"context"
	"fmt"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

const (
	// previewMax limits the candidates for deletion that a preview examines.
	previewMax = 1_000_000
	// previewPause is the delay between a preview's store calls while the server is busy.
	previewPause = 100 * time.Millisecond
)

// Preview is the result of a dry run of a sweep.
type Preview struct {
	// Due counts the deletable keys. Looked counts the candidates examined. A key may be counted
	// twice if it has two entries in the store's expiry index.
	Due, Looked int64
	// OldestDue is the earliest expiry among the deletable keys, or 0.
	OldestDue claim.Time
	// Complete is false if the preview stopped after a million candidates. Due is then a lower
	// bound.
	Complete bool
}

// Preview counts what a sweep would delete now, and deletes nothing. Like a sweep, it fails with
// storage.ErrClockSuspect after the store's clock has jumped.
func (s *Sweeper) Preview(ctx context.Context) (Preview, error) {
	stats, err := s.cfg.Store.Stats(ctx)
	if err != nil {
		return Preview{}, fmt.Errorf("preview a sweep: %w", err)
	}
	var out Preview
	for shard := range stats.Shards {
		step := storage.Sweep{Shard: shard, Limit: stepMax, DryRun: true}
		for {
			if out.Looked >= previewMax {
				return out, nil
			}
			swept, err := s.cfg.Store.Sweep(ctx, step)
			if err != nil {
				return out, fmt.Errorf("preview a sweep: %w", err)
			}
			out.Due += int64(swept.Due)
			out.Looked += int64(swept.Looked)
			if swept.Due > 0 && (out.OldestDue == 0 || swept.OldestDue < out.OldestDue) {
				out.OldestDue = swept.OldestDue
			}
			if step.Cursor = swept.Cursor; step.Cursor == nil {
				break
			}
			if s.cfg.Busy() {
				if err := s.cfg.Pause(ctx, previewPause); err != nil {
					return out, err
				}
			}
		}
	}
	out.Complete = true
	return out, nil
}
