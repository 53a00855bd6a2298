package capacity

import (
	"errors"
	"fmt"
	"slices"

	"github.com/warifu/warifu/retention/capacity/model"
	"github.com/warifu/warifu/retention/size"
)

// kneeUtilisation is the process's average CPU utilisation when latency starts to climb. It is
// below 1 because of kernel I/O work, waits for disk syncs, and bursts of compaction and garbage
// collection. CockroachDB's documentation uses the same threshold.
const kneeUtilisation = 0.8

// extrapolationMax is the multiple of the highest measured rate beyond which a load test says little.
const extrapolationMax = 4

// Knee predicts the rate at which full batches, of m.ClaimsPerCallMax claims per call, saturate the
// CPU of a server with this many cores. It fails unless the load test sent nearly full batches at
// a quarter of that rate or more.
func Knee(m *Measurement, cores float64) (*model.Prediction, error) {
	// Smaller batches are left out. A ramp sends them at a nearly constant call rate, so noise would
	// decide how much of their cost disappears once they fill up.
	full := slices.DeleteFunc(slices.Clone(m.Points), func(x model.Point) bool {
		return x.CallsPerClaim() == 0 || x.CallsPerClaim()*m.ClaimsPerCallMax > batchTolerance
	})
	if len(full) == 0 {
		return nil, errors.New("predict the knee: the load test sent no full batches")
	}
	k, err := model.Predict(full, model.Assumption{Cores: cores, Idle: new(m.idle()), Utilisation: kneeUtilisation, By: model.BatchNone})
	if err != nil {
		return nil, fmt.Errorf("predict the knee: %w", err)
	}
	if k.Extrapolated > extrapolationMax {
		return nil, errors.New("predict the knee: the load test stayed too far below it")
	}
	k.Basis, k.Full, k.ClaimsPerBatch, k.Notes = model.BasisFull, k.Rate, m.ClaimsPerCallMax, nil
	return &k, nil
}

// knee adds the saturation rate of one server to the plan.
func (p *planner) knee() {
	m := p.measured
	switch {
	case m.reachedKnee() > 0:
		p.add("Servers", figure("knee_measured", m.Knee, size.UnitPerSecond, p.rateBasis(0), m.About,
			"the highest rate sustained during the ramp, with its batch sizes and %.0f cores", m.Cores))
		return // a prediction from CPU alone could only contradict it
	case m.Knee > 0:
		p.add("Servers", figure("knee_lower_bound", m.Knee, size.UnitPerSecond, p.rateBasis(0), m.About,
			"the highest rate sustained with %.0f cores; the ramp did not reach the knee", m.Cores))
	}
	k, err := Knee(m, p.demand.VCPUsPerReplica)
	if err != nil || p.calls.perClaim*m.ClaimsPerCallMax > batchTolerance { // smaller batches saturate sooner
		return
	}
	p.Knee = k
	basis := combineBases(p.rateBasis(k.Rate), p.sizeBasis())
	p.add("Servers",
		figure("knee_per_server", k.Rate, size.UnitPerSecond, basis, "", "%s; considers only CPU", k.Arithmetic()),
		figure("peak_of_knee", p.busiest/k.Rate, size.UnitCount, basis, "",
			"%.0f ÷ %.0f, peak load as a fraction of the knee; servers down: %d", p.busiest, k.Rate, *p.demand.Spare),
	)
}
