package sweep

import (
	"context"
	"errors"
	"time"

	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// shardRun is the state of a sweep through one shard while this server holds its lease.
type shardRun struct {
	*pass
	lease *leasejob.Lease
	shard int
	progress
	began, saved time.Time // when the lease was acquired and last renewed, on the process's clock
	// cursorReset is set once the store has rejected the cursor, so the run restarts only once.
	cursorReset bool
}

// chooseStart continues the saved run or starts a new one. Only one shard per pass starts its daily
// scan from the head of the index. If that scan fails, an ordinary run replaces it.
func (t *shardRun) chooseStart() {
	if t.Cursor == nil {
		t.Began, t.Run = 0, 0
	}
	now := t.now.Add(t.cfg.Clock().Sub(t.started))
	headFailed := t.Error != "" && t.After == 0 && t.From != 0
	switch {
	case t.manual, now.Add(overlap) < t.Saved: // a manual pass, or the clock stepped back
		t.restart(now, true)
	case t.Cursor != nil && !headFailed:
	case t.From != 0 && !t.fullScanStarted && t.headDue(now):
		t.fullScanStarted = true
		t.restart(now, true)
	default:
		t.restart(now, false)
	}
}

func (t *shardRun) restart(now claim.Time, head bool) {
	t.Cursor = nil
	t.start(now, head)
}

// runSteps sweeps until nothing is due, turnMax has passed, or an error occurs.
func (t *shardRun) runSteps(ctx context.Context) error {
	t.chooseStart()
	for {
		load := t.load()
		rate := load.rate()
		wait, done, err := t.step(ctx, rate, load.busy)
		if err != nil || done {
			return err
		}
		now := t.cfg.Clock()
		if !t.manual && now.Sub(t.began) >= turnMax {
			t.result.Complete = false
			return nil
		}
		if now.Sub(t.saved) >= leasejob.ShardRenewInterval {
			if held, err := t.renewLease(ctx); err != nil || !held {
				return err
			}
			t.saved = now
		}
		if err := t.cfg.Pause(ctx, wait); err != nil {
			return err
		}
		t.pace.late = min(t.pace.late+max(t.cfg.Clock().Sub(now)-wait, 0), lateMax)
	}
}

func (t *shardRun) load() load {
	return load{
		expiring: max(t.cfg.ClaimRate(), t.expiring, 0), lag: t.lag(t.Saved, t.stats.SweepGrace),
		stored: t.stats.RecordsEstimate, window: t.cfg.Window, busy: t.cfg.Busy(),
	}
}

// step calls the store once. It returns the delay before the next step, and whether the run is
// finished.
func (t *shardRun) step(ctx context.Context, rate float64, busy bool) (wait time.Duration, done bool, err error) {
	began := t.cfg.Clock()
	limit := t.pace.limit(rate)
	if busy { // use the smallest steps that still sustain the rate
		limit = min(limit, max(stepMin, int(rate*stepFast.Seconds())))
	}
	swept, err := t.cfg.Store.Sweep(ctx, storage.Sweep{Shard: t.shard, Cursor: t.Cursor, Limit: limit, After: t.After})
	took := t.cfg.Clock().Sub(began)
	switch {
	case err == nil:
		t.recordStep(&swept)
		if t.pace, wait = t.pace.succeeded(swept.Looked, took, rate); t.manual && !busy {
			wait = 0
		}
		return wait, swept.Cursor == nil, nil
	case errors.Is(err, storage.ErrCursor) && t.Cursor != nil && !t.cursorReset:
		// The cursor is from another release, or from before a restore.
		t.cursorReset = true
		t.restart(t.now, true)
		return 0, false, nil
	case errors.Is(err, storage.ErrUnavailable), errors.Is(err, storage.ErrUnknown):
		t.observeFailure()
		var more bool
		if t.pace, wait, more = t.pace.failed(); more && ctx.Err() == nil {
			return wait, false, nil
		}
	}
	return 0, false, err
}

func (t *shardRun) recordStep(swept *storage.Swept) {
	t.result.Looked += int64(swept.Looked)
	t.result.Deleted += int64(swept.Deleted)
	t.addStep(swept)
	t.advance(swept, t.stats.SweepGrace)
	t.observeStep(t.shard, &t.progress, swept)
}

// renewLease renews the lease and saves the progress. It returns false if another server has taken
// over.
func (t *shardRun) renewLease(ctx context.Context) (bool, error) {
	if err := t.checkNotPaused(ctx); err != nil {
		return false, err
	}
	state, err := t.lease.Acquire(ctx)
	if err != nil {
		return false, err
	}
	if !state.Held {
		t.result.Complete = false
		return false, nil
	}
	if state.New {
		t.progress = decode(state.Cursor)
	}
	return t.lease.Save(ctx, t.encode())
}

// releaseLease saves the progress, including the error that stopped the run, and frees the lease.
func (t *shardRun) releaseLease(ctx context.Context, cause error) error {
	t.Error = errorSummary(cause)
	return t.lease.SaveAndRelease(ctx, t.encode())
}
