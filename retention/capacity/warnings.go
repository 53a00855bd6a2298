package capacity

import (
	"fmt"

	"github.com/warifu/warifu/internal/format"
)

// kneeGapMax is the largest plausible ratio between the rate that would saturate the CPUs and the
// knee, the highest rate that the load test sustained. Above it, the load test probably hit a
// bottleneck other than CPU.
const kneeGapMax = 1.5

// fitErrorMax is the relative error of the cost model above which the plan warns.
const fitErrorMax = 0.25

func (p *planner) warn() {
	warnIf := func(when bool, format string, args ...any) {
		if when {
			p.Warnings = append(p.Warnings, fmt.Sprintf(format, args...))
		}
	}
	d, m := p.demand, p.measured
	warnIf(d.Store == StoreEmbedded && m.Cores > 0 && d.VCPUsPerReplica > m.Cores,
		"the plan uses %.4g vCPU, but the load test measured only %.0f; "+
			"the embedded store serializes decisions and log writes, so extra cores may not help", d.VCPUsPerReplica, m.Cores)
	warnIf(m.Store == "", "the load test does not name its store, so its costs are marked as extrapolated")
	warnIf(m.Store != "" && m.Store != d.Store, "the load test ran on %s but the plan is for %s, so its costs are marked as extrapolated",
		m.Store, d.Store)
	warnIf(d.Store == StoreCockroachDB && m.Store != StoreCockroachDB,
		"nothing here was measured on CockroachDB; the plan uses PostgreSQL figures, published ratios and formulas")
	if d.Duplicates != nil {
		warnIf(p.duplicatesDiffer(),
			"the load test had %.0f %% duplicates but the plan has %.0f %%; duplicates and new events have different costs",
			100*m.Duplicates, 100**d.Duplicates)
	}
	if d.ResultBytes != nil {
		warnIf(p.resultsAreLarger(),
			"the load test used results of %s but the plan has %s; expect higher CPU and network use; "+
				"the plan omits network and write bandwidth",
			format.Size(m.ResultBytes), format.Size(*d.ResultBytes))
	}
	warnIf(p.storeIsSlower(), "the load test's store responded much faster than %v; "+
		"a slower one gets larger batches, so the plan may overstate IOPS and connections", d.TripTime)
	if p.Replicas > 0 {
		warnIf(d.Store == StorePostgreSQL && d.Peak > extrapolationMax*p.coveredRate,
			"one PostgreSQL would carry %.1f times the load that it sustained with such calls; more servers do not add database capacity",
			d.Peak/p.coveredRate)
		warnIf(p.busiest > extrapolationMax*p.coveredRate,
			"each server would handle %.1f times the highest measured rate for such calls; run a load test on a server of the planned size",
			p.busiest/p.coveredRate)
		warnIf(len(m.Points) < 3, "there are too few data points to check the cost model; measure more stages")
		warnIf(!p.cost.Split, "the load test had only one batch size, so the plan cannot separate the cost of a claim from that of a call")
		warnIf(p.cost.Error > fitErrorMax, "the cost model misses the load test's own samples by %.0f %%; repeat it on idle machines", 100*p.cost.Error)
		warnIf(d.Clients > 0 && d.Clients < p.serving, "there are fewer clients than servers, so the load may not spread evenly")
		overHTTP := callPattern{perClaim: p.calls.perClaim}.cpu(&p.cost, p.busiest) / p.calls.cpu(&p.cost, p.busiest)
		warnIf(overHTTP > tolerance, "the plan assumes the Go SDK's streams; other clients, or a proxy that does not pass streams, "+
			"need %.0f %% more server CPU", 100*(overHTTP-1))
	}
	warnIf(m.Knee > 0 && m.KneeLowerBound,
		"the ramp did not reach the knee, so %.0f/s is only a lower bound and the plan sizes servers by CPU cost alone; "+
			"ramp to a higher rate to find other bottlenecks", m.Knee)
	used := 0.0
	for i := range m.Points {
		used = max(used, m.Points[i].ServerCPU)
	}
	warnIf(m.reachedKnee() > 0 && kneeGapMax*used < kneeUtilisation*m.Cores,
		"the ramp saturated at %.0f/s, although the server used only %.2f of %.0f cores; the bottleneck was probably the disk, "+
			"the load generator or other processes, and may recur", m.Knee, used, m.Cores)
	p.Warnings = append(p.Warnings, m.Doubts...)
}
