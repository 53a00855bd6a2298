package capacity

import (
	"fmt"
	"math"
)

// kneeGapMax is the largest plausible ratio between the rate that would saturate the CPUs and the
// knee, the highest rate that the load test sustained. Above it, the load test probably hit a
// bottleneck other than CPU.
const kneeGapMax = 1.5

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
		warnIf(math.Abs(*d.Duplicates-m.Duplicates) > 0.1,
			"the load test had %.0f %% duplicates but the plan has %.0f %%; duplicates and new events have different costs",
			100*m.Duplicates, 100**d.Duplicates)
	}
	if d.ResultBytes != nil {
		warnIf(*d.ResultBytes > 2*m.ResultBytes+256,
			"the load test used results of %s but the plan has %s; expect higher CPU and network use",
			bytesText(m.ResultBytes), bytesText(*d.ResultBytes))
	}
	warnIf(p.busiest > 4*m.RateMost,
		"each server would handle %.1f times the highest measured rate; run a load test on a server of the planned size",
		p.busiest/m.RateMost)
	warnIf(p.cost.Freedom < 1, "there are too few data points to check the cost model; measure more stages")
	warnIf(p.cost.Claim == 0 && p.busiest > m.RateMost*tolerance,
		"the load test was too light to separate the cost of a claim from that of a batch; batches grow with the load, "+
			"but the plan assumes %.1f claims each, so it probably overstates the CPU", p.batch)
	warnIf(m.Knee > 0 && m.KneeLowerBound,
		"the ramp did not reach the knee, so %.0f/s is only a lower bound and the plan sizes servers by CPU cost alone; "+
			"ramp to a higher rate to find other bottlenecks", m.Knee)
	if m.reachedKnee() > 0 && m.Cores > 0 {
		if k, err := Knee(m, m.Cores); err == nil { // without a prediction there is nothing to compare
			warnIf(k.Rate > kneeGapMax*m.Knee,
				"the ramp saturated at %.0f/s, although %.0f cores would allow %.0f/s; the bottleneck was probably the disk, "+
					"the load generator or other processes, and may recur", m.Knee, m.Cores, k.Rate)
		}
	}
	p.Warnings = append(p.Warnings, m.Doubts...)
}
