package measured_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/measured"
	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/retention/capacity"
)

// The knee is the highest rate that a ramp sustained, and Broke is the rate at which it
// failed, if it did. The test plans 20,000 claims/s from a run at 900/s. At 222 µs per
// claim, that takes 7.4 vCPU at 60 % utilization. A knee of 900/s on two cores allows only
// 270/s per vCPU at that utilization, so it takes 74. The plan rounds up to a power of two.
func TestOnlyAReachedKneeLimitsThePlan(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		knee  *report.Knee
		vCPUs float64
	}{
		"no ramp":     {nil, 8},
		"not reached": {&report.Knee{Rate: 900}, 8},
		"reached":     {&report.Knee{Rate: 900, Broke: 1000}, 128},
	} {
		r := oneStageReport()
		r.Knee, r.Stages[0].Costs.RPCs = c.knee, 13_500 // unbatched
		m, err := measured.Of(r)
		if err != nil {
			t.Fatal(err)
		}
		p, err := capacity.Of(capacity.Demand{Peak: 20_000, Retention: time.Hour}, m)
		if err != nil {
			t.Fatal(err)
		}
		if p.VCPUs != c.vCPUs {
			t.Errorf("%s: %v vCPU, want %v", name, p.VCPUs, c.vCPUs)
		}
	}
}

// A ramp that failed below a rate that the run sustained was disturbed by other processes.
// Doubts lists such caveats.
func TestContradictedKneeIsACaveat(t *testing.T) {
	t.Parallel()
	for broke, caveats := range map[float64]int{500: 1, 1000: 0} { // the run sustained 900/s
		r := oneStageReport()
		r.Interrupted, r.Knee = false, &report.Knee{Rate: 450, Broke: broke}
		m, err := measured.Of(r)
		if err != nil || m.Knee != 450 || m.KneeLowerBound || len(m.Doubts) != caveats {
			t.Errorf("ramp failed at %v/s: %+v, %v; want a reached knee of 450 and %d caveats", broke, m, err, caveats)
		}
	}
}

// A stage that kept up raises the knee's lower bound. Of the stages that did not, the
// one with the lowest rate above that bound becomes a caveat.
func TestLaterStagesRefineAnUnreachedKnee(t *testing.T) {
	t.Parallel()
	r := oneStageReport()
	r.Knee = &report.Knee{Rate: 450}
	for name, offered := range map[string]float64{"hiccup": 200, "overload": 1800, "flood": 3600} {
		r.Stages = append(r.Stages, report.Stage{Name: name, Seconds: 10, Streams: []report.Stream{{Offered: offered}}})
	}
	m, err := measured.Of(r)
	if err != nil {
		t.Fatal(err)
	}
	if m.Knee != 900 {
		t.Errorf("the lower bound is %v, want 900", m.Knee)
	}
	for stage, want := range map[string]bool{"hiccup": false, "overload": true, "flood": false} {
		if slices.ContainsFunc(m.Doubts, func(d string) bool { return strings.Contains(d, stage) }) != want {
			t.Errorf("stage %s: caveats = %q, want it mentioned = %v", stage, m.Doubts, want)
		}
	}
}
