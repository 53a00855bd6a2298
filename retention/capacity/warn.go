package capacity

import (
	"fmt"
	"math"
)

// kneeApart is how many times the CPU's knee may be above the one that a ramp found
// before something else is held to be in the way.
const kneeApart = 1.5

func (p *draft) warn() {
	say := func(when bool, format string, args ...any) {
		if when {
			p.Warnings = append(p.Warnings, fmt.Sprintf(format, args...))
		}
	}
	d, m := p.d, p.m
	say(d.Store == StoreEmbedded && m.Cores > 0 && d.VCPUsPerReplica > m.Cores,
		"one server of %.4g vCPU was not measured, only one of %.0f: its log and its arbiter are each one at a time, and may bind before the cores do", d.VCPUsPerReplica, m.Cores)
	say(m.Store == "", "the load test does not say which store it ran on: nothing of it is called measured")
	say(m.Store != "" && m.Store != d.Store, "the load test ran on %s, and the plan is for %s: nothing of it is called measured", m.Store, d.Store)
	say(d.Store == StoreCockroachDB && m.Store != StoreCockroachDB, "nothing here was measured on CockroachDB: PostgreSQL's figures, published ratios and formulas stand in")
	if d.Duplicates != nil {
		say(math.Abs(*d.Duplicates-m.Duplicates) > 0.1, "the load test had %.0f %% duplicates and the plan has %.0f %%: they cost other than new events", 100*m.Duplicates, 100**d.Duplicates)
	}
	if d.ResultBytes != nil {
		say(*d.ResultBytes > 2*m.ResultBytes+256, "results of %.0f bytes were measured, and %.0f are planned: CPU and network will be more", m.ResultBytes, *d.ResultBytes)
	}
	say(p.busiest > 4*m.RateMost, "a server would do %.1f times what was measured: measure one of the planned size", p.busiest/m.RateMost)
	say(p.cost.Freedom < 1, "costs fit as many points as they have coefficients: measure more stages")
	if m.Knee > 0 && m.Cores > 0 {
		if k, err := Knee(m, m.Cores); err == nil { // where there is none, nothing contradicts
			say(k.Rate > kneeApart*m.Knee, "the ramp stopped keeping up at %.0f/s, and the CPU of %.0f cores alone would allow %.0f/s: disk, generator or neighbours were in the way, and will be again", m.Knee, m.Cores, k.Rate)
		}
	}
	p.Warnings = append(p.Warnings, m.Doubts...)
}
