package traffic

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
)

// A purge deletes all of a tenant's rows. Archiving first copies its monthly totals to usage rows.

// ArchivingStore returns the Recorder's store, with a Purge that archives the tenant first.
func (r *Recorder) ArchivingStore() activity.Store { return archivingStore{r.cfg.Store, r} }

type archivingStore struct {
	activity.Store
	recorder *Recorder
}

func (s archivingStore) Purge(ctx context.Context, id claim.TenantID) (int, error) {
	if err := s.recorder.archive(ctx, id); err != nil {
		return 0, fmt.Errorf("archive monthly usage: %w", err)
	}
	return s.Store.Purge(ctx, id)
}

func (r *Recorder) archive(ctx context.Context, id claim.TenantID) error {
	months, err := r.cfg.Store.Range(ctx, activity.Range{Tenant: id, From: monthTier.prefix, To: monthTier.prefix + "\xff", Limit: activity.RowsMax})
	if err != nil {
		return err
	}
	further, err := r.readSubtotals(ctx, id, months)
	if err != nil {
		return err
	}
	rows := map[string]usageRow{}
	for i, month := range months {
		rows[usageKey(month.Key, id)] = r.decodeMonth(ctx, id, month.Key, month.Value, subtotalsOf(further, i))
	}
	return r.mergeUsage(ctx, rows)
}

// archiveFlush keeps the monthly totals of a flush whose tenant has been deleted, unless an earlier
// try stored them in the tenant's own rows.
func (r *Recorder) archiveFlush(ctx context.Context, id claim.TenantID, flush flushID, deltas map[string]Rollup) error {
	values, err := r.cfg.Store.Get(ctx, id, []string{guardKey})
	if err != nil {
		return err
	}
	g, err := decodeGuard(values[0])
	r.logUnreadable(ctx, id, guardKey, err)
	if slices.Contains(g.flushes, flush) {
		return nil
	}
	rows, part := map[string]usageRow{}, fmt.Sprint(flush.writer, "/", flush.number)
	for key, delta := range deltas {
		if total := delta.Total(); strings.HasPrefix(key, monthTier.prefix) {
			rows[usageKey(key, id)] = usageRow{parts: Rollup{part: &total}}
		}
	}
	return r.mergeUsage(ctx, rows)
}
