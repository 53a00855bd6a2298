package traffic

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/warifu/warifu/server/internal/flusher"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
)

// Each server counts traffic in memory, and periodically flushes this backlog by adding it to rows
// that all servers share. Each tenant has one extra row, the guard, on which every write does a
// compare-and-set. The guard lists the recent flushes, so a retried flush is not counted twice.

const (
	flushInterval = 2 * time.Second
	// flushTimeout bounds the store calls of one interval.
	flushTimeout = 5 * time.Second
	// flushTenantsMax bounds the store load. With more active tenants, each is
	// flushed less often.
	flushTenantsMax = 50
	flushWorkers    = 2
	// writeTriesMax limits the tries of a write that conflicts with other servers.
	writeTriesMax = 8

	drainWorkers = 16
	drainPasses  = 4
)

var errContended = errors.New("other servers kept changing the traffic rows")

// Run stores the counts and deletes old rows until ctx is done, and then drains the backlog. Call
// it once.
func (r *Recorder) Run(ctx context.Context) error {
	flusher.Run(ctx, flusher.Config{
		Name: "traffic", IntervalMin: flushInterval - flushInterval/10, IntervalMax: flushInterval,
		Flush: r.tick, Drain: r.drain, Logger: r.cfg.Logger,
	})
	return nil
}

func (r *Recorder) tick(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	if err := r.flush(ctx, flushTenantsMax, flushWorkers); err != nil {
		return err
	}
	var err error
	if r.ticks++; r.ticks%sampleTicks == 0 {
		err = r.sampleBytes(ctx)
	}
	return errors.Join(err, r.prune(ctx))
}

func (r *Recorder) drain(ctx context.Context) error {
	var err error
	for range drainPasses {
		r.collect()
		if err = r.flush(ctx, len(r.backlog.queue), drainWorkers); len(r.backlog.tenants) == 0 {
			return r.sampleBytes(ctx)
		}
	}
	return errors.Join(fmt.Errorf("tenants with unstored counts: %d", len(r.backlog.queue)), err)
}

// flush stores the installation-wide counts and those of up to n tenants.
func (r *Recorder) flush(ctx context.Context, n, workers int) error {
	r.collect()
	defer r.backlog.compact()
	var group errgroup.Group
	group.SetLimit(workers)
	for _, p := range r.backlog.next(n) {
		group.Go(func() error {
			err := r.store(ctx, p)
			if err == nil {
				p.sealed = nil
			}
			return err
		})
	}
	return group.Wait()
}

// store adds p.sealed, the counts set aside for one flush, to the tenant's rows. It skips the write
// if an earlier try succeeded.
func (r *Recorder) store(ctx context.Context, p *pending) error {
	id, deltas := flushID{r.writer, p.flush}, downsample(p.sealed)
	keys := slices.Sorted(maps.Keys(deltas))
	read := slices.Concat(keys, subtotalKeys(keys...))
	if p.tenant != activity.Installation {
		read = append(read, totalsKey)
	}
	err := r.update(ctx, p.tenant, read, func(g *guard, values [][]byte) (activity.Batch, bool) {
		if slices.Contains(g.flushes, id) {
			return activity.Batch{}, false
		}
		g.record(id)
		var b activity.Batch
		for i, key := range keys {
			sum := rollupOf(r.decode(ctx, nil, p.tenant, key, values[i], subtotalsOf(values[len(keys):], i)))
			for name, counts := range deltas[key] {
				sum.Add(name, counts)
			}
			sum.Trim(r.limits(p.tenant))
			for _, s := range subtotals {
				if parts := s.split(sum); len(parts) > 0 {
					b.Puts = append(b.Puts, activity.Row{Key: s.key(key), Value: parts.encode()})
				}
			}
			b.Puts = append(b.Puts, activity.Row{Key: key, Value: sum.encode()})
		}
		if p.tenant != activity.Installation {
			b.Puts = append(b.Puts, activity.Row{Key: totalsKey, Value: r.addToTotals(ctx, p.tenant, values[len(read)-1], p.sealed)})
		}
		return b, true
	})
	if err != nil || r.writable(p.tenant) {
		return err
	}
	return r.archiveFlush(ctx, p.tenant, id, deltas)
}

// downsample sums per-minute counts into the rows of every time resolution (tier), by row key.
// It omits the rows that are too old for any report, so that the rest fit in one write.
func downsample(minutes map[minute]Rollup) map[string]Rollup {
	rows := map[string]Rollup{}
	var latest minute
	for m := range minutes {
		latest = max(latest, m)
	}
	for m, rollup := range minutes {
		for _, t := range allTiers {
			if t != monthTier && latest.start().Sub(m.start()) > time.Duration(t.keep)*t.step {
				continue
			}
			key := t.key(m.start())
			if rows[key] == nil {
				rows[key] = Rollup{}
			}
			for name, counts := range rollup {
				if t == monthTier {
					name = Overflow
				}
				rows[key].Add(name, counts)
			}
			if t == monthTier { // usage rows keep the larger of two counts, so all releases must count alike
				observed.split(rows[key])
			}
		}
	}
	return rows
}

// update is a read-modify-write of a tenant's rows, retried after a concurrent write. The callback
// receives the guard row and the current value of each key. It returns the batch to write, or false
// to write nothing.
func (r *Recorder) update(ctx context.Context, id claim.TenantID, keys []string, change func(*guard, [][]byte) (activity.Batch, bool)) error {
	keys = append([]string{guardKey}, keys...)
	for range writeTriesMax {
		if err := ctx.Err(); err != nil || !r.writable(id) {
			return err
		}
		values, err := r.cfg.Store.Get(ctx, id, keys)
		if err != nil {
			return err
		}
		g, err := decodeGuard(values[0])
		r.logUnreadable(ctx, id, guardKey, err)
		b, needed := change(&g, values[1:])
		if !needed {
			return nil
		}
		b.Tenant, b.Guard, b.Was = id, g.nextRow(), values[0]
		if applied, err := r.cfg.Store.Write(ctx, b); applied || err != nil {
			return err
		}
	}
	return errContended
}

// decode overwrites buf with the entries of a traffic row and its subtotals. It treats
// an unreadable row as empty, so that it blocks neither flushes nor reports.
func (r *Recorder) decode(ctx context.Context, buf []entry, id claim.TenantID, key string, value []byte, further [][]byte) []entry {
	entries, err := decodeRollup(buf, value)
	r.logUnreadable(ctx, id, key, err)
	for i, s := range subtotals {
		if further[i] != nil {
			parts, err := decodeRollup(nil, further[i])
			r.logUnreadable(ctx, id, s.key(key), err)
			s.join(entries, rollupOf(parts))
		}
	}
	return entries
}

func (r *Recorder) logUnreadable(ctx context.Context, id claim.TenantID, key string, err error) {
	if err != nil {
		r.cfg.Logger.WarnContext(ctx, "ignoring an unreadable row of the traffic statistics", "tenant_id", int64(id), "row", key, "error", err)
	}
}
