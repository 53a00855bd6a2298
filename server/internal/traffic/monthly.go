package traffic

import (
	"context"
	"iter"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
)

// sampleTicks is the number of flush intervals between two samples of the stored bytes.
const sampleTicks = int(10 * time.Second / flushInterval)

// sampleBytes stores the size of each tenant that has reached a new peak for the month.
func (r *Recorder) sampleBytes(ctx context.Context) error {
	if r.cfg.StoredBytes == nil {
		return nil
	}
	month := monthTier.key(r.cfg.Clock())
	peaks, grown := map[string]int64{}, map[string]usageRow{}
	for t := range r.cfg.Directory.Table().Tenants() {
		key := usageKey(month, t.ID)
		if peaks[key] = max(r.peaks[key], r.cfg.StoredBytes(t.ID)); peaks[key] > r.peaks[key] {
			grown[key] = usageRow{peakBytes: peaks[key]}
		}
	}
	if err := r.mergeUsage(ctx, grown); err != nil {
		return err
	}
	r.peaks = peaks
	return nil
}

// Month reads the usage of one calendar month.
type Month struct {
	recorder *Recorder
	key      string
	rows     map[claim.TenantID]usageRow
}

// Month opens the calendar month, in UTC, that contains the given time.
func (r *Recorder) Month(ctx context.Context, at time.Time) (*Month, error) {
	m := &Month{recorder: r, key: monthTier.key(at), rows: map[claim.TenantID]usageRow{}}
	prefix := usageMonth(m.key)
	page := activity.Range{Tenant: activity.Installation, From: prefix, To: prefix + "\xff", Limit: activity.RowsMax}
	for {
		rows, err := r.cfg.Store.Range(ctx, page)
		if err != nil {
			return nil, err
		}
		for _, row := range rows {
			id, err := strconv.ParseInt(strings.TrimPrefix(row.Key, prefix), 10, 64)
			if err == nil {
				m.rows[claim.TenantID(id)], err = decodeUsage(row.Value)
			}
			r.logUnreadable(ctx, activity.Installation, row.Key, err)
		}
		if len(rows) < page.Limit {
			return m, nil
		}
		page.From = rows[len(rows)-1].Key + "\x00"
	}
}

// Tenants returns the tenants that stored bytes in the month, and the deleted ones that made claims.
func (m *Month) Tenants() iter.Seq[claim.TenantID] { return maps.Keys(m.rows) }

// PeakBytes returns the largest sample of a tenant's stored bytes.
func (m *Month) PeakBytes(id claim.TenantID) int64 { return m.rows[id].peakBytes }

// Claims returns a tenant's totals. It makes one store call.
func (m *Month) Claims(ctx context.Context, id claim.TenantID) (Counts, error) {
	values, err := m.recorder.cfg.Store.Get(ctx, id, append([]string{m.key}, subtotalKeys(m.key)...))
	if err != nil {
		return Counts{}, err
	}
	u := m.rows[id]
	u.merge(m.recorder.decodeMonth(ctx, id, m.key, values[0], values[1:]))
	return u.parts.Total(), nil
}

// decodeMonth returns a tenant's own row in monthTier as a usage row.
func (r *Recorder) decodeMonth(ctx context.Context, id claim.TenantID, key string, value []byte, further [][]byte) usageRow {
	total := rollupOf(r.decode(ctx, nil, id, key, value, further)).Total()
	return usageRow{parts: Rollup{storedPart: &total}}
}
