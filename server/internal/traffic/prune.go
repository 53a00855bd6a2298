package traffic

import (
	"context"
	"maps"
	"time"

	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
)

// Traffic counts are stored in tiers of different time resolution. In each tier, every tenant and
// the installation as a whole have one row per period, keyed by time. Pruning deletes the old rows.

// Pruning is scheduled by counting the ticks of Recorder.Run, one per flushInterval, so that a
// clock jump cannot disturb it.
const (
	pruneFirstTicks = int(time.Minute / flushInterval)
	pruneTicks      = int(time.Hour / flushInterval)
	// pruneRowsMax bounds the rows of one key prefix that a tick deletes.
	pruneRowsMax = 180
)

// pruneRound is one pass over all tenants, including those without traffic.
type pruneRound struct {
	wait    int               // ticks until the next round
	cutoffs map[string]string // the oldest row key to keep, by key prefix
	tenants []claim.TenantID
	// incomplete is set after an error, to run the next round even if the cutoffs are unchanged.
	incomplete bool
}

// prune deletes old rows of one tenant, or starts a round if one is due.
func (r *Recorder) prune(ctx context.Context) error {
	round := &r.pruning
	round.wait--
	if len(round.tenants) > 0 {
		more, err := r.pruneTenant(ctx, round.tenants[0])
		if !more {
			round.tenants = round.tenants[1:]
		}
		round.incomplete = round.incomplete || err != nil
		return err
	}
	if round.wait > 0 {
		return nil
	}
	round.wait = pruneTicks
	cutoffs, err := r.cutoffs(ctx)
	if err != nil || !round.incomplete && maps.Equal(cutoffs, round.cutoffs) {
		return err
	}
	round.cutoffs, round.incomplete, round.tenants = cutoffs, false, []claim.TenantID{activity.Installation}
	// Tenants come in random order. With a fixed order, a server that often restarts in the middle
	// of a round would never prune the last tenants.
	for t := range r.cfg.Directory.Table().Tenants() {
		round.tenants = append(round.tenants, t.ID)
	}
	return nil
}

// cutoffs returns the key of the oldest row to keep, by prefix. It finds that key by counting
// back tier.keep rows from the newest installation-wide row. A cutoff based on age would delete
// recent rows if the clock jumped ahead.
func (r *Recorder) cutoffs(ctx context.Context) (map[string]string, error) {
	cutoffs := map[string]string{}
	for _, t := range allTiers {
		rows, err := r.cfg.Store.Range(ctx, activity.Range{
			Tenant: activity.Installation, From: t.prefix, To: t.key(r.cfg.Clock()), Limit: t.keep, Reverse: true,
		})
		if err != nil {
			return nil, err
		}
		if len(rows) == t.keep {
			oldest := rows[t.keep-1].Key
			cutoffs[t.prefix] = oldest
			for _, s := range subtotals {
				cutoffs[s.key(t.prefix)] = s.key(oldest)
			}
			if t == monthTier {
				cutoffs[usagePrefix] = usageMonth(oldest)
			}
		}
	}
	return cutoffs, nil
}

// pruneTenant deletes one batch of a tenant's old rows, and reports whether more may remain.
func (r *Recorder) pruneTenant(ctx context.Context, id claim.TenantID) (more bool, err error) {
	var old []string
	for prefix, cutoff := range r.pruning.cutoffs {
		if len(old)+pruneRowsMax >= activity.RowsMax { // the write is full
			more = true
			break
		}
		rows, err := r.cfg.Store.Range(ctx, activity.Range{Tenant: id, From: prefix, To: cutoff, Limit: pruneRowsMax})
		if err != nil {
			return false, err
		}
		for _, row := range rows {
			old = append(old, row.Key)
		}
		more = more || len(rows) == pruneRowsMax
	}
	if len(old) == 0 {
		return false, nil
	}
	err = r.update(ctx, id, nil, func(*guard, [][]byte) (activity.Batch, bool) { return activity.Batch{Deletes: old}, true })
	return more && err == nil && r.writable(id), err
}
