package inbox

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/tables"
	"github.com/warifu/warifu/sdk/go/internal/validate"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

const (
	// sweepGrace is the minimum time for which an expired record is kept. It covers clock skew, and
	// long transactions that read the clock at their start.
	sweepGrace = time.Hour
	// If the database's clock jumps forward by more than clockJumpMax between two batches, as
	// measured by the local clock, sweeping stops for pauseAfterJump.
	clockJumpMax   = time.Hour
	pauseAfterJump = 10 * time.Minute
	// The batch size grows while batches take less than batchTarget. batchPause is the wait between
	// batches, which lets other writers run.
	batchTarget  = 200 * time.Millisecond
	batchPause   = 20 * time.Millisecond
	batchTimeout = 30 * time.Second
)

// Sweep deletes up to limit records that expired at least an hour ago, by both the database's
// clock and this process's, and returns how many it deleted. limit must be between 1 and 10,000,
// and db may be a pool. Concurrent sweeps are safe. Records without an outcome are kept for an
// operator to inspect (see [ErrUnfinished]).
func (in *Inbox) Sweep(ctx context.Context, db sqltx.Tx, limit int) (int64, error) {
	if _, ok := in.statements[db.Dialect()]; !ok {
		return 0, fmt.Errorf("inbox: sweep: %w", ErrNoDatabase)
	}
	if limit < 1 || limit > sweepBatchMax {
		return 0, fmt.Errorf("inbox: sweep: %w", validate.FieldError("limit", "1-10000"))
	}
	now, err := in.readClocks(ctx, db)
	if err != nil {
		return 0, err
	}
	deleted, _, err := in.sweep(ctx, db, now, limit)
	return deleted, err
}

// sweep deletes one batch of records that have expired by both clocks. more is true if the batch
// was full, unless a concurrent sweeper deleted all of it first.
func (in *Inbox) sweep(ctx context.Context, db sqltx.Tx, now clocks, limit int) (deleted int64, more bool, err error) {
	age := sweepGrace + max(0, now.ahead())
	if age < sweepGrace { // overflow: the clocks are centuries apart
		return 0, false, nil
	}
	st := in.statements[db.Dialect()]
	found, deleted, err := tables.SweepBatch[[]byte](ctx, db, st.sweepScan, st.sweep, age, limit)
	if err != nil {
		return 0, false, fmt.Errorf("inbox: sweep: %w", err)
	}
	return deleted, found == int64(limit) && deleted > 0, nil
}

// RunSweeper deletes all expired records every Config.SweepEvery, in batches of
// Config.SweepBatch, until ctx is done. It then returns nil. db must be a pool. A failed
// sweep is logged and retried at the next interval. Any number of processes can run it.
//
// If the database's clock jumps more than an hour ahead relative to this process's clock,
// RunSweeper pauses for ten minutes so that an operator can correct it.
func (in *Inbox) RunSweeper(ctx context.Context, db sqltx.Tx) error {
	if _, ok := in.statements[db.Dialect()]; !ok {
		return fmt.Errorf("inbox: sweep: %w", ErrNoDatabase)
	}
	var jumps clockJumpDetector
	for {
		if err := in.sweepBacklog(ctx, db, &jumps); err != nil && ctx.Err() == nil {
			in.cfg.Logger.WarnContext(ctx, "inbox: sweep failed; trying again later", slog.Any("error", err))
		}
		if backoff.Sleep(ctx, in.cfg.SweepEvery) != nil {
			return nil //nolint:nilerr // cancellation is a clean stop
		}
	}
}

func (in *Inbox) sweepBacklog(ctx context.Context, db sqltx.Tx, jumps *clockJumpDetector) error {
	for limit := in.cfg.SweepBatch; ; {
		start := time.Now()
		if more, err := in.sweepNextBatch(ctx, db, jumps, limit); !more {
			return err
		}
		if time.Since(start) < batchTarget {
			limit = min(2*limit, in.batchMax)
		} else {
			limit = max(limit/2, in.cfg.SweepBatch)
		}
		if backoff.Sleep(ctx, batchPause) != nil {
			return nil //nolint:nilerr // cancellation is a clean stop
		}
	}
}

func (in *Inbox) sweepNextBatch(ctx context.Context, db sqltx.Tx, jumps *clockJumpDetector, limit int) (more bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, batchTimeout)
	defer cancel()
	now, err := in.readClocks(ctx, db)
	if err != nil {
		return false, err
	}
	if wait := jumps.observe(now.database, now.local); wait > 0 {
		return false, fmt.Errorf("inbox: the database's clock jumped ahead; sweeping is paused for %s", wait.Round(time.Second))
	}
	if now.ahead() > sweepGrace {
		in.cfg.Logger.WarnContext(ctx, "inbox: the database's clock is ahead of this process's; sweeping by the earlier one", slog.Duration("ahead", now.ahead()))
	}
	_, more, err = in.sweep(ctx, db, now, limit)
	return more, err
}

// clockJumpDetector compares the database's clock with this process's monotonic clock.
type clockJumpDetector struct {
	database, local time.Time // the previous readings
	pausedUntil     time.Time // on the local clock
}

// observe records a reading of both clocks, and returns how much longer sweeping must pause.
func (d *clockJumpDetector) observe(database, local time.Time) time.Duration {
	if !d.local.IsZero() && database.Sub(d.database)-local.Sub(d.local) > clockJumpMax {
		d.pausedUntil = local.Add(pauseAfterJump)
	}
	d.database, d.local = database, local
	return max(0, d.pausedUntil.Sub(local))
}
