package capacity

import (
	"math"
	"time"
)

// A demand can override properties of the measured workload. The measured costs hold only while the
// overrides stay close to them.

func (p *planner) workloadDiffers() bool {
	return p.duplicatesDiffer() || p.resultsAreLarger() || p.storeIsSlower()
}

func (p *planner) duplicatesDiffer() bool {
	return p.demand.Duplicates != nil && math.Abs(*p.demand.Duplicates-p.measured.Duplicates) > 0.1
}

func (p *planner) resultsAreLarger() bool {
	return p.demand.ResultBytes != nil && *p.demand.ResultBytes > 2*p.measured.ResultBytes+256
}

// storeIsSlower compares with the fastest level, because the others include queueing.
func (p *planner) storeIsSlower() bool {
	for i := range p.measured.Levels {
		if p.demand.TripTime > 2*p.measured.Levels[i].TripTime {
			return true
		}
	}
	return false
}

// latency returns a level's median latency, with the planned store's additional delay.
func (p *planner) latency(l *Level) time.Duration {
	return l.P50 + max(0, p.demand.TripTime-l.TripTime)
}
