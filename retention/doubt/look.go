package doubt

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/warifu/warifu/internal/backoff"
	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// takeEvery is how often a server looks for shards that nobody watches.
const takeEvery = leasejob.ShardRenewInterval

// fullWaitMax bounds the wait after full rounds that failed.
const fullWaitMax = time.Hour

func leaseName(shard int) string { return fmt.Sprintf("doubt/%d", shard) }

// watch is a shard while this server has its lease. It belongs to Run.
type watch struct {
	*Monitor
	lease *leasejob.Lease
	shard int
	progress
	saved  time.Time // by the process's clock
	outbox outbox
	// After fullFails failures in a row, the full round waits until fullAt.
	fullFails int
	fullAt    time.Time
}

// look is one look at all shards that this server watches, and now and then at
// those that it might.
func (m *Monitor) look(ctx context.Context) error {
	now := m.cfg.Clock()
	var faults []error
	if m.lookedAt.IsZero() || now.Sub(m.lookedAt) >= takeEvery {
		if err := m.takeShards(ctx); err != nil {
			faults = append(faults, err)
		} else {
			m.lookedAt = now
		}
	}
	m.settle(ctx)
	for i, w := range m.watches {
		if w == nil {
			continue
		}
		err := w.rounds(ctx)
		if err == nil && m.cfg.Clock().Sub(w.saved) >= leasejob.ShardRenewInterval {
			err = w.keep(ctx)
		}
		if errors.Is(err, errLost) {
			m.watches[i], err = nil, nil
		}
		if err != nil {
			faults = append(faults, fmt.Errorf("shard %d: %w", i, err))
		}
		if ctx.Err() != nil || errors.Is(err, storage.ErrClosed) {
			break
		}
	}
	err := errors.Join(faults...)
	if ctx.Err() == nil && !errors.Is(err, storage.ErrClosed) { // a shard that fails holds up no finding
		err = errors.Join(err, m.ledger.flush(ctx, m.cfg.Clock()))
	}
	m.looked(err)
	return err
}

// errLost: another server watches the shard now.
var errLost = errors.New("another server has taken over the shard")

// takeShards takes what nobody watches, and learns how far the others are.
func (m *Monitor) takeShards(ctx context.Context) error {
	stats, err := m.cfg.Store.Stats(ctx)
	if err != nil {
		return fmt.Errorf("read store statistics: %w", err)
	}
	all, err := m.cfg.Registry.Leases(ctx)
	if err != nil {
		return fmt.Errorf("list shard leases: %w", err)
	}
	if len(m.watches) != stats.Shards {
		m.watches = make([]*watch, stats.Shards)
	}
	leases := leasejob.ByShard(all.Leases, stats.Shards, leaseName)
	var faults []error
	for i := range leases {
		shard := (i + leasejob.FirstShard(m.cfg.Owner, len(leases))) % len(leases)
		l := &leases[shard]
		if m.watches[shard] != nil {
			continue
		}
		m.marked(shard, decode(l.Cursor, all.Now), all.Now)
		if leasejob.HeldByOther(l, m.cfg.Owner, all.Now) {
			continue
		}
		if err := m.takeOver(ctx, shard, all.Now); err != nil {
			faults = append(faults, fmt.Errorf("shard %d: %w", shard, err))
		}
	}
	return errors.Join(faults...)
}

// takeOver begins to watch a shard where the one before stopped.
func (m *Monitor) takeOver(ctx context.Context, shard int, now claim.Time) error {
	lease := leasejob.ShardLease(m.cfg.Registry, leaseName(shard), m.cfg.Owner)
	state, err := lease.Acquire(ctx)
	if err != nil || !state.Held {
		return err
	}
	w := &watch{Monitor: m, lease: lease, shard: shard, progress: decode(state.Cursor, now), saved: m.cfg.Clock()}
	if err := w.recover(ctx); err != nil {
		return errors.Join(err, lease.SaveAndRelease(ctx, w.encode()))
	}
	m.watches[shard] = w
	return nil
}

// keep prolongs the lease, with how far the shard is.
func (w *watch) keep(ctx context.Context) error {
	state, err := w.lease.Acquire(ctx)
	if err != nil {
		return err
	}
	if !state.Held {
		return errLost
	}
	if state.New { // somebody else has been at it: the outbox, too, is another
		w.progress = decode(state.Cursor, w.progress[near].Mark)
		w.outbox.unsure = true // until it is read, with whichever look
		if err := w.recover(ctx); err != nil {
			return err
		}
	}
	held, err := w.lease.Save(ctx, w.encode())
	if err == nil && !held {
		err = errLost
	}
	w.saved = w.cfg.Clock()
	return err
}

// rounds makes the steps of one shard that are due, each kind's up to its bound.
func (w *watch) rounds(ctx context.Context) error {
	now := w.progress[near].Mark
	for k := range kinds {
		if k != near && !w.progress[k].due(k, now) || k == full && w.cfg.Clock().Before(w.fullAt) {
			continue
		}
		for range plans[k].steps {
			step, err := w.step(ctx, k)
			if k == full {
				w.backOffFull(err)
			}
			if err != nil {
				return err
			}
			if now = step; w.progress[k].Cursor == nil {
				break
			}
			if w.cfg.Clock().Sub(w.saved) >= leasejob.ShardRenewInterval {
				if err := w.keep(ctx); err != nil {
					return err
				}
			}
		}
	}
	w.marked(w.shard, w.progress, now)
	return nil
}

// backOffFull spaces out a full round that keeps failing, so that it does not hold
// up the other rounds.
func (w *watch) backOffFull(err error) {
	if err == nil {
		w.fullFails = 0
		return
	}
	w.fullAt = w.cfg.Clock().Add(backoff.Exponential(w.cfg.Period, fullWaitMax, w.fullFails))
	w.fullFails++
}

// step makes one step of a round, and returns when it was.
func (w *watch) step(ctx context.Context, k kind) (claim.Time, error) {
	r := &w.progress[k]
	ask := storage.LapseStep{Shard: w.shard, Cursor: r.Cursor, Limit: storage.LapseLimitMax, After: r.after(k)}
	found, err := w.cfg.Store.Lapsed(ctx, ask)
	if errors.Is(err, storage.ErrCursor) && r.Cursor != nil {
		ask.Cursor, r.Cursor = nil, nil // of another version: begin again
		found, err = w.cfg.Store.Lapsed(ctx, ask)
	}
	if err != nil {
		return 0, fmt.Errorf("find expired leases: %w", err)
	}
	var due []claim.Record
	for i := range found.Records {
		if take(&found.Records[i], found.Now) {
			due = append(due, found.Records[i])
		}
	}
	w.count(func(c *Counters) { c.Looked += int64(found.Looked) })
	if err := w.put(ctx, due); err != nil {
		return 0, err
	}
	r.took(found.Cursor, found.Now)
	return found.Now, nil
}

// end gives all shards back, when ctx is over, and then says what findings do not
// say yet.
func (m *Monitor) end(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), endMax)
	defer cancel()
	m.settle(ctx)
	var faults []error
	for i, w := range m.watches {
		if w == nil {
			continue
		}
		if err := ctx.Err(); err != nil { // each takes a bound of its own besides
			faults = append(faults, err)
			break
		}
		faults = append(faults, w.lease.SaveAndRelease(ctx, w.encode()))
		m.watches[i] = nil
	}
	faults = append(faults, m.ledger.flushAll(ctx, m.cfg.Clock()))
	if err := errors.Join(faults...); err != nil {
		m.cfg.Logger.WarnContext(ctx, "lease monitor stopped before releasing all shards or writing all findings; "+
			"other servers take over when the shard leases expire", "error", err)
	}
}

// endMax bounds how long the end takes, but for the shard that is given back then.
const endMax = 8 * time.Second
