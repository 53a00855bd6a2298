package capacity

import (
	"fmt"
	"math"

	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/retention/size"
	"github.com/warifu/warifu/retention/window"
)

// recordSize returns the size of a record without its result, and where that figure comes from.
func (p *planner) recordSize() (size.Measured, Basis) {
	d := p.demand
	switch {
	case d.RecordBytes > 0:
		return size.Given(d.RecordBytes), Given
	case p.measured.Growth != nil && p.measured.Store == d.Store && p.measured.Growth.Line.Slope > p.measured.ResultBytes:
		// The records that the load test measured include result bodies. Subtract those, because
		// the plan adds its own result size.
		record := p.measured.Growth.Record(d.Store)
		record.Bytes -= p.measured.ResultBytes
		if published := size.Embedded(); p.measured.cold() && !p.measured.Growth.Settled && record.Bytes < published.Bytes {
			return published, Published
		}
		record.Source = fmt.Sprintf("%s; minus %s of results", record.Source, format.Size(p.measured.ResultBytes))
		return record, Measured
	case d.Store == StoreEmbedded:
		return size.Embedded(), Published
	case d.Store == StorePostgreSQL:
		return size.PostgreSQL(), Published
	}
	return size.CockroachDB(), Extrapolated
}

func (p *planner) storage() error {
	d := p.demand
	record, basis := p.recordSize()
	s, err := size.Of(size.Load{
		EventsPerSecond: p.newEvents, Retention: d.Retention, SweepGrace: d.SweepGrace, Record: record, ResultBytes: p.resultBytes,
		Replication: d.Copies, Overhead: d.Overhead, FalsePositives: d.FalsePositives,
	})
	if err != nil {
		return demandError(err)
	}
	p.Disk, p.SweepPerSecond = float64(s.Bytes), s.SweepPerSecond
	diskBasis := Extrapolated
	if p.measured.Store == d.Store && float64(s.Keys) <= p.measured.RecordsMost {
		diskBasis = Measured
	}
	p.add("Storage",
		figure("keys", float64(s.Keys), size.UnitCount, settingBasis(p.raw.PeakFactor != 0), "docs/operate/retention.md#sizing",
			"%.0f events/s × (%s + %s sweep grace) = %d keys", p.newEvents, window.Text(s.Load.Retention), window.Text(s.Load.SweepGrace), s.Keys),
		figure("record_bytes", record.Bytes, size.UnitBytes, basis, record.Source, "size of one record without its result; store: %s",
			record.Store),
		figure("disk_bytes", p.Disk, size.UnitBytes, diskBasis, "docs/operate/retention.md#sizing",
			"%s keys × (%s + %s) × %s × %.3g overhead for uncompacted data", number(float64(s.Keys)),
			format.Size(record.Bytes), format.Size(p.resultBytes), format.Plural(s.Load.Replication, "copy", "copies"), s.Load.Overhead),
		figure("sweep_per_second", s.SweepPerSecond, size.UnitPerSecond, Rule, "docs/operate/retention.md",
			"1.5 × the expiry rate, so that a delayed sweep catches up"),
	)
	if p.measured.LogMost > 0 && p.measured.Store == d.Store {
		p.add("Storage", figure("log_bytes", p.measured.LogMost, size.UnitBytes, p.rateBasis(0), p.measured.About,
			"peak size of the write-ahead log; it adds to disk_bytes and does not grow with the number of keys"))
	}
	p.filter(s.Filter, s.Keys)
	return p.disk()
}

// embeddedFilterBits is the most bits per key that the embedded store's Bloom filter uses.
const embeddedFilterBits = 16

// sqlFilterBytes is the default of the filter_memory setting.
const sqlFilterBytes = 2 << 20

func (p *planner) filter(f size.Filter, keys int64) {
	p.FilterBytes = sqlFilterBytes
	why := "the default filter_memory; in front of a database, the filter holds only recent keys, whatever the store's size"
	if p.demand.Store == StoreEmbedded {
		p.FilterBytes = math.Max(float64(f.Bytes), float64(keys)*embeddedFilterBits/8)
		why = "16 bits per key, the largest size of the embedded store's filter"
	}
	p.add("Storage", figure("filter_bytes", p.FilterBytes, size.UnitBytes, Rule, "docs/operate/retention.md#sizing", "%s", why))
}

// disk adds the peak write bandwidth and sync rate to the plan.
func (p *planner) disk() error {
	if p.Replicas == 0 {
		return nil
	}
	l, basis := p.normalLevel()
	if l.Written > 0 && !p.resultsAreLarger() {
		p.add("Storage", figure("written_bytes_per_second", p.demand.Peak*l.Written, "B/s", basis, p.measured.About,
			"%.0f claims/s × %s written per claim (measured at %.0f/s), including compactions", p.demand.Peak, format.Size(l.Written), l.Rate))
	}
	if l.Trips == 0 {
		p.Warnings = append(p.Warnings, "store calls were not measured, so the plan omits IOPS and connections")
		return nil
	}
	p.IOPS = p.demand.Peak * l.Trips
	p.add("Storage", figure("syncs_per_second", p.IOPS, size.UnitPerSecond, basis, p.measured.About,
		"%.0f claims/s × %.4f store calls per claim (measured at %.0f/s); an upper bound, because calls can share a sync; "+
			"excludes compaction I/O", p.demand.Peak, l.Trips, l.Rate))
	return nil
}
