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

// turnMax is for how long one shard is swept while others wait.
const turnMax = time.Minute

func leaseName(shard int) string { return fmt.Sprintf("sweep/%d", shard) }

// pass sweeps the shards that are due: all of them, to their ends, where it was
// asked for by hand.
func (s *Sweeper) pass(ctx context.Context, byHand bool) (Once, error) {
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return Once{}, ctx.Err()
	}
	p := &pass{Sweeper: s, byHand: byHand, started: s.cfg.Clock(), done: Once{Complete: true}}
	err := p.run(ctx)
	if err != nil {
		p.done.Complete = false
	}
	s.passed(err)
	return p.done, err
}

// pass is one turn over the shards.
type pass struct {
	*Sweeper
	byHand   bool
	done     Once
	stats    storage.Stats
	now      claim.Time // when the pass began, by the store's clock
	started  time.Time  // the same, by the process's clock
	expiring float64    // of all shards, as far as it is known
	daily    bool       // a shard has had its daily run from the head
}

func (p *pass) run(ctx context.Context) (err error) {
	var leases []registry.Lease
	if p.stats, leases, p.now, err = p.look(ctx); err != nil {
		return err
	}
	if err := p.mayGoOn(ctx); err != nil {
		return err
	}
	if p.stats.ClockSuspect {
		return storage.ErrClockSuspect
	}
	for i := range leases {
		p.expiring += decode(leases[i].Cursor).Expiring
	}
	var faults []error
	for i := range leases {
		shard := (i + leasejob.FirstShard(p.cfg.Owner, len(leases))) % len(leases)
		if !p.byHand && !p.due(&leases[shard], p.now) {
			continue
		}
		if err := p.sweep(ctx, shard); err != nil {
			err = fmt.Errorf("shard %d: %w", shard, err)
			if !another(err) || ctx.Err() != nil {
				return errors.Join(append(faults, err)...)
			}
			faults = append(faults, err)
		}
	}
	return errors.Join(faults...)
}

// look reads how far all shards are, and notes it for the counters.
func (s *Sweeper) look(ctx context.Context) (stats storage.Stats, leases []registry.Lease, now claim.Time, err error) {
	if stats, err = s.cfg.Store.Stats(ctx); err != nil {
		return stats, nil, 0, fmt.Errorf("read store statistics: %w", err)
	}
	all, err := s.cfg.Registry.Leases(ctx)
	if err != nil {
		return stats, nil, 0, fmt.Errorf("list shard leases: %w", err)
	}
	leases = leasejob.ByShard(all.Leases, stats.Shards, leaseName)
	s.looked(leases, all.Now, stats.SweepGrace)
	return stats, leases, all.Now, nil
}

// another reports whether other shards may fare better.
func another(err error) bool {
	for _, end := range []error{storage.ErrClosed, storage.ErrClockSuspect, ErrPaused, context.Canceled, context.DeadlineExceeded} {
		if errors.Is(err, end) {
			return false
		}
	}
	return true
}

// due reports whether a shard is to be swept: nobody does, and it was not swept
// to its end within the period. A clock that went back does not put it off.
func (p *pass) due(l *registry.Lease, now claim.Time) bool {
	if leasejob.HeldByOther(l, p.cfg.Owner, now) {
		return false
	}
	d := decode(l.Cursor)
	return d.Cursor != nil || d.Error != "" || now >= d.Done.Add(p.cfg.Period) || now < d.Done
}

// sweep sweeps one shard under its lease, and gives that back with how far it is.
func (p *pass) sweep(ctx context.Context, shard int) error {
	lease := leasejob.ShardLease(p.cfg.Registry, leaseName(shard), p.cfg.Owner)
	state, err := lease.Acquire(ctx)
	if err != nil {
		return err
	}
	if !state.Held {
		p.done.Held++
		return nil
	}
	p.done.Shards++
	t := &tenure{pass: p, lease: lease, shard: shard, progress: decode(state.Cursor)}
	t.began = p.cfg.Clock()
	t.saved = t.began
	err = t.steps(ctx)
	return errors.Join(err, t.end(ctx, err))
}

// mayGoOn fails while sweeps are paused.
func (s *Sweeper) mayGoOn(ctx context.Context) error {
	held, err := s.paused(ctx)
	if err == nil && held.any() {
		err = ErrPaused
	}
	return err
}
