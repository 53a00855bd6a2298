package redelivery

import (
	"context"
	"time"

	"github.com/warifu/warifu/retention/advise"
	"github.com/warifu/warifu/storage/claim"
)

// Observed is what was measured of a consumer under one policy.
type Observed struct {
	Window, Retention time.Duration
	Since             claim.Time // 0: nothing was measured
	Ages              advise.Ages
	Late              uint64
	TooOld            advise.Ages
	// Gaps are claims that were TOO_OLD for a retention that was shorter before,
	// or for a restore, and are not in TooOld.
	Gaps uint64
	// Shared: it is of all servers, and outlives them. Otherwise it is of this
	// process alone.
	Shared bool
}

// Observed returns what was measured of a consumer; an empty name is that of all
// that are not declared. Where several policies were in force it is of the last
// one that something was measured under.
//
// What other servers have counted and not yet added is missing. The error is the
// registry's.
func (m *Meter) Observed(ctx context.Context, tenant claim.TenantID, consumer string) (Observed, error) {
	key := seriesKey{tenant, consumer}
	var s shard
	if m.cfg.Registry != nil {
		rows, err := m.readShards(ctx, tenant)
		if err != nil {
			return Observed{}, err
		}
		s = rows[jobID(tenant, shardOf(consumer))].shard
	}
	d := &delta{key: key, series: m.table.Load().find(key)}
	if d.series != nil {
		d.counts = d.series.read()
		if m.cfg.Registry != nil {
			d.counts = d.since(d.series.flushedCounts())
		}
		s.add(d, 0)
	}
	out := Observed{Shared: m.cfg.Registry != nil}
	for i := range s.Consumers {
		if e := &s.Consumers[i]; e.Consumer == consumer {
			c := e.counts()
			out.Window, out.Retention, out.Since = e.Window, e.Retention, e.Since
			out.Ages, out.Late, out.TooOld, out.Gaps = c.Ages, c.Late, c.TooOld, c.Gaps
		}
	}
	return out, nil
}
