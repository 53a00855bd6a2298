package doubt

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// The monitor finds claims whose leases have expired, and marks them as in doubt if their policy
// requires it. The store's records are divided into shards. Each is monitored by the server that
// holds its shard lease, a lock in the registry that is unrelated to claims' leases. One search
// through a shard is a round. Frequent rounds cover recent expiries, and a daily full round covers
// all time.

const (
	// acquireInterval is how often a server checks for unowned shards.
	acquireInterval = leasejob.ShardRenewInterval
	// recountInterval replaces acquireInterval while this server holds every shard. The check can
	// then only find that the number of shards has changed.
	recountInterval = time.Minute
)

// fullWaitMax limits the backoff after a failed full round.
const fullWaitMax = time.Hour

func leaseName(shard int) string { return fmt.Sprintf("doubt/%d", shard) }

// shardMonitor is the state of a shard whose lease this server holds. Only Run's goroutine uses it.
type shardMonitor struct {
	*Monitor
	lease *leasejob.Lease
	shard int
	progress
	saved  time.Time // time of the last lease renewal, on the process's clock
	outbox outbox
	// fullFails counts the full round's consecutive failures, and fullAt is when it may be retried.
	fullFails int
	fullAt    time.Time
}

// scan checks this server's shards for expired claim leases, and periodically acquires more shards.
func (m *Monitor) scan(ctx context.Context) error {
	now := m.cfg.Clock()
	var errs []error
	interval := acquireInterval
	if !slices.Contains(m.shards, nil) {
		interval = recountInterval
	}
	if m.acquiredAt.IsZero() || now.Sub(m.acquiredAt) >= interval {
		if err := m.acquireShards(ctx); err != nil {
			errs = append(errs, err)
		} else {
			m.acquiredAt = now
		}
	}
	m.processDeliveries(ctx)
	for i, sm := range m.shards {
		if sm == nil {
			continue
		}
		err := sm.runRounds(ctx)
		if err == nil && m.cfg.Clock().Sub(sm.saved) >= leasejob.ShardRenewInterval {
			err = sm.renewLease(ctx)
		}
		if errors.Is(err, errLeaseLost) {
			m.shards[i], err = nil, nil
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("shard %d: %w", i, err))
		}
		if ctx.Err() != nil || errors.Is(err, storage.ErrClosed) {
			break
		}
	}
	err := errors.Join(errs...)
	if ctx.Err() == nil && !errors.Is(err, storage.ErrClosed) { // flush even if a shard failed
		err = errors.Join(err, m.findings.flush(ctx, m.cfg.Clock()))
	}
	m.observeScan(err)
	return err
}

var errLeaseLost = errors.New("another server has taken over the shard")

// acquireShards acquires unowned shards. For metrics, it also records how far behind the other
// servers are with their shards.
func (m *Monitor) acquireShards(ctx context.Context) error {
	stats, err := m.cfg.Store.Stats(ctx)
	if err != nil {
		return fmt.Errorf("read store statistics: %w", err)
	}
	all, err := m.cfg.Registry.Leases(ctx)
	if err != nil {
		return fmt.Errorf("list shard leases: %w", err)
	}
	if len(m.shards) != stats.Shards {
		m.shards = make([]*shardMonitor, stats.Shards)
	}
	leases := leasejob.ByShard(all.Leases, stats.Shards, leaseName)
	var errs []error
	for i := range leases {
		shard := (i + leasejob.FirstShard(m.cfg.Owner, len(leases))) % len(leases)
		l := &leases[shard]
		if m.shards[shard] != nil {
			continue
		}
		m.observeLag(shard, decodeProgress(l.Cursor, all.Now), all.Now)
		if leasejob.HeldByOther(l, m.cfg.Owner, all.Now) {
			continue
		}
		if err := m.acquireShard(ctx, shard, all.Now); err != nil {
			errs = append(errs, fmt.Errorf("shard %d: %w", shard, err))
		}
	}
	return errors.Join(errs...)
}

// acquireShard tries to acquire a shard, and resumes from the previous holder's progress.
func (m *Monitor) acquireShard(ctx context.Context, shard int, now claim.Time) error {
	lease := leasejob.ShardLease(m.cfg.Registry, leaseName(shard), m.cfg.Owner)
	state, err := lease.Acquire(ctx)
	if err != nil || !state.Held {
		return err
	}
	sm := &shardMonitor{Monitor: m, lease: lease, shard: shard, progress: decodeProgress(state.Cursor, now), saved: m.cfg.Clock()}
	if err := sm.recoverOutbox(ctx); err != nil {
		return errors.Join(err, lease.SaveAndRelease(ctx, sm.encode()))
	}
	m.shards[shard] = sm
	return nil
}

// renewLease renews the shard lease and saves the progress of the rounds.
func (sm *shardMonitor) renewLease(ctx context.Context) error {
	state, err := sm.lease.Acquire(ctx)
	if err != nil {
		return err
	}
	if !state.Held {
		return errLeaseLost
	}
	if state.New { // the lease was lost for a time, so another server may have worked on the shard
		sm.progress = decodeProgress(state.Cursor, sm.progress[incremental].Mark)
		sm.outbox.needsRecovery = true // stays set if the recovery below fails
		if err := sm.recoverOutbox(ctx); err != nil {
			return err
		}
	}
	held, err := sm.lease.Save(ctx, sm.encode())
	if err == nil && !held {
		err = errLeaseLost
	}
	sm.saved = sm.cfg.Clock()
	return err
}

// runRounds advances each round that is due, up to that round's limit of store calls.
func (sm *shardMonitor) runRounds(ctx context.Context) error {
	now := sm.progress[incremental].Mark
	for k := range roundKinds {
		if k != incremental && !sm.progress[k].due(k, now) || k == full && sm.cfg.Clock().Before(sm.fullAt) {
			continue
		}
		for range schedules[k].steps {
			readAt, err := sm.step(ctx, k)
			if k == full {
				sm.backOffFull(err)
			}
			if err != nil {
				return err
			}
			if now = readAt; sm.progress[k].Cursor == nil {
				break
			}
			if sm.cfg.Clock().Sub(sm.saved) >= leasejob.ShardRenewInterval {
				if err := sm.renewLease(ctx); err != nil {
					return err
				}
			}
		}
	}
	sm.observeLag(sm.shard, sm.progress, now)
	return nil
}

// backOffFull updates the full round's backoff, so that its failures do not delay the other rounds.
func (sm *shardMonitor) backOffFull(err error) {
	if err == nil {
		sm.fullFails = 0
		return
	}
	sm.fullAt = sm.cfg.Clock().Add(backoff.Exponential(sm.cfg.Period, fullWaitMax, sm.fullFails))
	sm.fullFails++
}

// step reads one page of claims with expired leases, and marks those that belong in doubt. It
// returns the store time of the read.
func (sm *shardMonitor) step(ctx context.Context, k roundKind) (claim.Time, error) {
	r := &sm.progress[k]
	query := storage.LapseStep{Shard: sm.shard, Cursor: r.Cursor, Limit: storage.LapseLimitMax, After: r.after(k)}
	found, err := sm.cfg.Store.Lapsed(ctx, query)
	if errors.Is(err, storage.ErrCursor) && r.Cursor != nil {
		query.Cursor, r.Cursor = nil, nil // another Warifu version saved the cursor, so restart
		found, err = sm.cfg.Store.Lapsed(ctx, query)
	}
	if err != nil {
		return 0, fmt.Errorf("find expired leases: %w", err)
	}
	var due []claim.Record
	covered := found.Now
	for i := range found.Records {
		switch rec := &found.Records[i]; {
		case rec.InGrace(found.Now): // the next round must read it again
			covered = min(covered, rec.LeaseUntil)
		case shouldMark(rec, found.Now):
			due = append(due, *rec)
		}
	}
	sm.count(func(c *Counters) { c.Looked += int64(found.Looked) })
	if err := sm.markAndNotify(ctx, due); err != nil {
		return 0, err
	}
	if k == full && r.Cursor == nil {
		r.HalfDone = false
	}
	if found.Looked > len(found.Records) {
		sm.progress[full].HalfDone = true
	}
	r.advance(found.Cursor, covered)
	return found.Now, nil
}

// shutdown releases all shards and writes pending findings, even though ctx is done.
func (m *Monitor) shutdown(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
	defer cancel()
	m.processDeliveries(ctx)
	var errs []error
	for i, sm := range m.shards {
		if sm == nil {
			continue
		}
		if err := ctx.Err(); err != nil { // checked here because SaveAndRelease ignores ctx's deadline
			errs = append(errs, err)
			break
		}
		errs = append(errs, sm.lease.SaveAndRelease(ctx, sm.encode()))
		m.shards[i] = nil
	}
	errs = append(errs, m.findings.write(ctx, m.cfg.Clock()))
	if err := errors.Join(errs...); err != nil {
		m.cfg.Logger.WarnContext(ctx, "lease monitor stopped before releasing all shards or writing all findings; "+
			"other servers take over when the shard leases expire", "error", err)
	}
}

// shutdownTimeout limits shutdown, except that a lease release in flight may finish.
const shutdownTimeout = 8 * time.Second
