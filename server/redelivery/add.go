package redelivery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"

	"github.com/warifu/warifu/internal/backoff"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Run adds what was counted to the registry until ctx ends, and once more then.
// It can be called once. Failures are logged and counted; none ends it.
func (m *Meter) Run(ctx context.Context) error {
	first := false
	m.once.Do(func() { first = true })
	if !first {
		return errors.New("redelivery: Run was already called")
	}
	if m.cfg.Registry == nil {
		<-ctx.Done()
		return nil
	}
	for backoff.Sleep(ctx, backoff.Jitter(m.cfg.Interval, m.cfg.Interval-m.cfg.Interval/5, m.cfg.Rand())) == nil {
		m.addAll(ctx)
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	m.addAll(last)
	return nil
}

// addAll adds what is new, tenant by tenant. One that fails holds up no other.
func (m *Meter) addAll(ctx context.Context) {
	m.forget()
	for tenant, all := range *m.table.Load() {
		var deltas []*delta
		for consumer, s := range all {
			d := &delta{of: name{tenant, consumer}, series: s, all: s.read()}
			if d.counts = d.all.since(s.settled()); !d.empty() {
				deltas = append(deltas, d)
			}
		}
		if len(deltas) == 0 || ctx.Err() != nil {
			continue
		}
		if err := m.add(ctx, tenant, deltas); err != nil && ctx.Err() == nil {
			m.stats.failures.Add(1)
			m.cfg.Logger.LogAttrs(ctx, slog.LevelWarn, "cannot save redelivery statistics", slog.Any("error", err))
		}
	}
}

// add adds the deltas of one tenant, and raises what they show.
func (m *Meter) add(ctx context.Context, tenant claim.TenantID, deltas []*delta) error {
	var entries map[*delta]*entry
	for try := 1; ; try++ {
		rows, err := m.sheets(ctx, tenant)
		if err != nil {
			return err
		}
		var change registry.Change
		var evicted int
		change, entries, evicted = m.added(tenant, rows, deltas)
		if len(change.Jobs) > 0 {
			err = m.send(ctx, change)
		}
		if err == nil {
			m.stats.evicted.Add(int64(evicted))
			break
		}
		unknown := errors.Is(err, storage.ErrUnknown)
		if unknown {
			settle(deltas) // it may have been made: it is not made twice
		}
		if unknown || !errors.Is(err, registry.ErrConflict) || try == triesMax {
			return fmt.Errorf("save a tenant's statistics: %w", err)
		}
	}
	settle(deltas)
	m.stats.additions.Add(1)
	var faults []error
	for d, e := range entries {
		if d.Late > 0 || d.TooOld.Total() > 0 {
			faults = append(faults, m.raise(ctx, tenant, e))
		}
	}
	return errors.Join(faults...)
}

// settle notes that deltas need not be added any more.
func settle(deltas []*delta) {
	for _, d := range deltas {
		d.series.added.Store(&d.all)
	}
}

// added is the change that adds deltas to a tenant's sheets, with the entries that
// it makes.
func (m *Meter) added(tenant claim.TenantID, rows map[registry.ID]sheetRow, deltas []*delta) (c registry.Change, entries map[*delta]*entry, evicted int) {
	c.ID, entries = registry.NewID(), map[*delta]*entry{}
	now, changed := claim.FromTime(m.cfg.Clock()), map[registry.ID]sheetRow{}
	for _, d := range deltas {
		id := jobID(tenant, sheetOf(d.of.consumer))
		row := rows[id]
		e, out, ok := row.add(d, now)
		if evicted += out; ok {
			copied := *e // the sheet may still grow, and move it
			entries[d] = &copied
		}
		rows[id], changed[id] = row, row
	}
	for id, row := range changed {
		params, _ := json.Marshal(&row.sheet) //nolint:errchkjson // numbers and names
		j := row.Job
		j.ID, j.Tenant, j.Kind, j.State, j.Params = id, tenant, JobKind, registry.JobDone, params
		c.Jobs = append(c.Jobs, registry.Put(j))
	}
	return c, entries, evicted
}

// sheets reads a tenant's rows.
func (m *Meter) sheets(ctx context.Context, tenant claim.TenantID) (map[registry.ID]sheetRow, error) {
	rows := map[registry.ID]sheetRow{}
	q := registry.JobQuery{Scope: registry.Of(tenant), Limit: registry.PageMax}
	for range pagesMax {
		page, err := bounded(ctx, func(ctx context.Context) (registry.JobPage, error) { return m.cfg.Registry.Jobs(ctx, q) })
		if err != nil {
			return nil, fmt.Errorf("read a tenant's statistics: %w", err)
		}
		for i := range page.Jobs {
			if j := &page.Jobs[i]; j.Kind == JobKind {
				rows[j.ID] = rowOf(j)
			}
		}
		if q.Cursor = page.Cursor; q.Cursor == nil {
			return rows, nil
		}
	}
	return nil, fmt.Errorf("read a tenant's statistics: there are more than %d pages of jobs", pagesMax)
}

// send makes a change, asking again where the answer is missing. After one that
// may have been made, the error says so.
func (m *Meter) send(ctx context.Context, c registry.Change) error {
	unknown := false
	for try := 1; ; try++ {
		_, err := bounded(ctx, func(ctx context.Context) (registry.Applied, error) { return m.cfg.Registry.Apply(ctx, c) })
		unknown = unknown || errors.Is(err, storage.ErrUnknown) || errors.Is(err, context.DeadlineExceeded)
		again := errors.Is(err, storage.ErrUnknown) || errors.Is(err, storage.ErrUnavailable)
		if err == nil || !again || try == triesMax || backoff.Sleep(ctx, tryPause<<try) != nil {
			if err != nil && unknown {
				return fmt.Errorf("%w: %w", storage.ErrUnknown, err)
			}
			return err
		}
	}
}

func bounded[R any](ctx context.Context, do func(context.Context) (R, error)) (R, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return do(ctx)
}
