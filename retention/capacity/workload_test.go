//go:build !race

package capacity_test

import (
	"testing"
	"time"

	"github.com/warifu/warifu/retention/capacity"
)

// Each figure of a plan is labeled with its basis, such as measured or extrapolated. A demand that
// overrides the load test's workload makes the dependent figures extrapolated. Another result size
// also hides the bandwidth figures.
func TestOverridesAreNotLabelledMeasured(t *testing.T) {
	t.Parallel()
	m := calibratedMeasurement()
	for i := range m.Levels {
		l := &m.Levels[i]
		l.P50, l.TripTime, l.NetworkIn, l.Written = 2*time.Millisecond, time.Millisecond, 100, 100
	}
	for name, row := range map[string]struct {
		demand    capacity.Demand
		basis     capacity.Basis
		inFlight  float64 // 4,000/s × 2 ms of latency, or × 10 ms if a store call takes 8 ms longer
		bandwidth bool    // the plan shows the bandwidth figures
	}{
		"none":       {capacity.Demand{}, capacity.Measured, 8, true},
		"duplicates": {capacity.Demand{Duplicates: new(0.99)}, capacity.Extrapolated, 8, true},
		"results":    {capacity.Demand{ResultBytes: new(200e3)}, capacity.Extrapolated, 8, false},
		"trip time":  {capacity.Demand{TripTime: 9 * time.Millisecond}, capacity.Extrapolated, 40, true},
	} {
		row.demand.Peak, row.demand.Retention = 4000, time.Hour
		got := figuresByName(mustPlan(t, row.demand, m))
		for _, figure := range []string{"claim_cpu", "connections", "claims_in_flight"} {
			if got[figure].Basis != row.basis {
				t.Errorf("%s: %+v, want %s", name, got[figure], row.basis)
			}
		}
		if f := got["claims_in_flight"]; f.Value != row.inFlight {
			t.Errorf("%s: %+v, want %v", name, f, row.inFlight)
		}
		for _, figure := range []string{"network_in", "written_bytes_per_second"} {
			if _, shown := got[figure]; shown != row.bandwidth {
				t.Errorf("%s: %s is shown: %v, want %v", name, figure, shown, row.bandwidth)
			}
		}
	}
}

func TestWarnsThatOneDatabaseCarriesThePeak(t *testing.T) {
	t.Parallel()
	wantWarning(t, mustPlan(t, capacity.Demand{Peak: 1e6, Retention: time.Hour}, calibratedMeasurement()), "one PostgreSQL")
}
