package sweep

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// The store's records are divided into shards. A pass visits the shards in turn and deletes their
// expired records. Servers coordinate through one lease per shard, which also stores the shard's
// progress.

// turnMax limits how long a scheduled pass stays on one shard, so that the others do not starve.
const turnMax = time.Minute

func leaseName(shard int) string { return fmt.Sprintf("sweep/%d", shard) }

// pass runs one pass. A scheduled pass sweeps only the shards that are due. A manual pass, which an
// operator requests, sweeps every shard to its end.
func (s *Sweeper) pass(ctx context.Context, manual bool) (Once, error) {
	select {
	case s.passLock <- struct{}{}:
		defer func() { <-s.passLock }()
	case <-ctx.Done():
		return Once{}, ctx.Err()
	}
	p := &pass{Sweeper: s, manual: manual, started: s.cfg.Clock(), result: Once{Complete: true}}
	err := p.run(ctx)
	if err != nil {
		p.result.Complete = false
	}
	s.observePass(err)
	return p.result, err
}

// pass is the state of one iteration over the shards.
type pass struct {
	*Sweeper
	manual          bool
	result          Once
	stats           storage.Stats
	now             claim.Time // when the pass began, by the store's clock
	started         time.Time  // when the pass began, by the process's clock
	expiring        float64    // keys expiring per second, summed over all shards
	fullScanStarted bool       // this pass has started a shard's daily scan of its whole expiry index
}

func (p *pass) run(ctx context.Context) (err error) {
	var leases []registry.Lease
	if p.stats, leases, p.now, err = p.loadShards(ctx); err != nil {
		return err
	}
	if err := p.checkNotPaused(ctx); err != nil {
		return err
	}
	if p.stats.ClockSuspect {
		return storage.ErrClockSuspect
	}
	for i := range leases {
		p.expiring += decodeProgress(leases[i].Cursor).Expiring
	}
	var errs []error
	for i := range leases {
		shard := (i + leasejob.FirstShard(p.cfg.Owner, len(leases))) % len(leases)
		if !p.manual && !p.due(&leases[shard], p.now) {
			continue
		}
		if err := p.sweepShard(ctx, shard); err != nil {
			err = fmt.Errorf("shard %d: %w", shard, err)
			if !isShardError(err) || ctx.Err() != nil {
				return errors.Join(append(errs, err)...)
			}
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// loadShards reads the store's statistics and each shard's lease, and updates the metrics.
func (s *Sweeper) loadShards(ctx context.Context) (stats storage.Stats, leases []registry.Lease, now claim.Time, err error) {
	if stats, err = s.cfg.Store.Stats(ctx); err != nil {
		return stats, nil, 0, fmt.Errorf("read store statistics: %w", err)
	}
	all, err := s.cfg.Registry.Leases(ctx)
	if err != nil {
		return stats, nil, 0, fmt.Errorf("list shard leases: %w", err)
	}
	leases = leasejob.ByShard(all.Leases, stats.Shards, leaseName)
	s.observeShards(leases, all.Now, stats.SweepGrace)
	return stats, leases, all.Now, nil
}

// isShardError reports whether err may affect only one shard, so the pass can continue.
func isShardError(err error) bool {
	for _, fatal := range []error{storage.ErrClosed, storage.ErrClockSuspect, ErrPaused, context.Canceled, context.DeadlineExceeded} {
		if errors.Is(err, fatal) {
			return false
		}
	}
	return true
}

// due reports whether to sweep a shard now: no other server holds it, and its last sweep is
// unfinished, failed or older than Config.Period. A last sweep that lies in the future, because the
// clock stepped back, counts as old.
func (p *pass) due(l *registry.Lease, now claim.Time) bool {
	if leasejob.HeldByOther(l, p.cfg.Owner, now) {
		return false
	}
	saved := decodeProgress(l.Cursor)
	return saved.Cursor != nil || saved.Error != "" || now >= saved.Done.Add(p.cfg.Period) || now < saved.Done
}

func (p *pass) sweepShard(ctx context.Context, shard int) error {
	lease := leasejob.ShardLease(p.cfg.Registry, leaseName(shard), p.cfg.Owner)
	state, err := lease.Acquire(ctx)
	if err != nil {
		return err
	}
	if !state.Held {
		p.result.Held++
		return nil
	}
	p.result.Shards++
	run := &shardRun{pass: p, lease: lease, shard: shard, progress: decodeProgress(state.Cursor)}
	run.began = p.cfg.Clock()
	run.saved = run.began
	err = run.runSteps(ctx)
	return errors.Join(err, run.releaseLease(ctx, err))
}

func (s *Sweeper) checkNotPaused(ctx context.Context) error {
	active, err := s.readPauses(ctx)
	if err == nil && active.any() {
		err = ErrPaused
	}
	return err
}
