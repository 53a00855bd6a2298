package report_test

import (
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/report/reporttest"
	"github.com/warifu/warifu/loadtest/scenario"
)

func TestRunFailsOnAViolationMissedThresholdOrInterruption(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name   string
		change func(*report.Report)
		passed bool
		want   string
	}{
		{"all is well", func(*report.Report) {}, true, "No guarantee was violated. All thresholds were met (3). The generator kept up."},
		{"no thresholds", func(r *report.Report) { r.Thresholds = nil }, true, "No thresholds were set"},
		{"a threshold was missed", func(r *report.Report) { r.Thresholds[1].Held = false }, false, "1 of 3 thresholds were missed"},
		{"one violation", func(r *report.Report) { r.Violations = 1 }, false, "A guarantee was violated"},
		{"many violations", func(r *report.Report) { r.Violations = 12345 }, false, "Guarantees were violated 12,345 times"},
		{"it was interrupted", func(r *report.Report) { r.Interrupted = true }, false, "The run was interrupted. No guarantee was violated."},
		// The generator can make only 500 arrivals a second per core, which is what a stage needs.
		{"the generator was the limit", func(r *report.Report) { r.Generator.IdleRate = 500 }, true, "The generator limited some results."},
		// The generator used 2.5 of its 4 cores during a stage of 10 s.
		{"the generator is suspect", func(r *report.Report) { r.Stages[2].Costs.GeneratorCPU = 25 }, true, "The generator may have affected some results."},
	} {
		r := reporttest.Sample()
		c.change(r)
		if r.Passed() != c.passed || !strings.Contains(r.Verdict(), c.want) {
			t.Errorf("%s: passed %v, %q; want %v, %q", c.name, r.Passed(), r.Verdict(), c.passed, c.want)
		}
	}
}

// Bend describes the knee, which is the highest rate that the server sustained.
func TestBendDescribesAReachedUnreachedOrMissingKnee(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		knee *report.Knee
		want string
	}{
		{nil, ""},
		{&report.Knee{Rate: 3000, Broke: 6000, Why: "too slow"}, "The knee is at 3,000 claims/s. At 6,000/s offered, too slow."},
		{&report.Knee{Rate: 3000}, "The knee was not reached. The server kept up with 3,000 claims/s"},
		{&report.Knee{Broke: 1000, Why: "too slow"}, "The server did not keep up at any rate. At 1,000/s offered, too slow."},
	} {
		if got := (&report.Report{Knee: c.knee}).Bend(); !strings.HasPrefix(got, c.want) || c.want == "" && got != "" {
			t.Errorf("knee %+v: Bend = %q, want prefix %q", c.knee, got, c.want)
		}
	}
}

func TestNumbersAreFormattedWithUnitsAndRounded(t *testing.T) {
	t.Parallel()
	for got, want := range map[string]string{
		report.Number(0): "0", report.Number(0.0371): "0.037", report.Number(12.34): "12.3", report.Number(12): "12", report.Number(999.6): "1,000",
		report.Number(1234567): "1,234,567", report.Number(-1234): "-1,234", report.Number(123456): "123,456",
		report.Took(0): "0", report.Took(812 * time.Microsecond): "812 µs", report.Took(1234 * time.Microsecond): "1.23 ms",
		report.Took(45_600 * time.Microsecond): "45.6 ms", report.Took(10 * time.Second): "10 s", report.Took(time.Nanosecond): "0",
		report.Share(0): "0 %", report.Share(0.00001): "< 0.01 %", report.Share(0.0123): "1.23 %", report.Share(1): "100 %", report.Share(0.9987): "99.9 %",
		report.Counts(map[string]int64{"a": 1, "c": 2000, "b": 1}): "c 2,000, a 1, b 1",
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestThresholdValueIsShownInItsMetricsUnit(t *testing.T) {
	t.Parallel()
	for metric, want := range map[scenario.Metric]string{
		scenario.MetricErrors: "25 %", scenario.MetricIntendedP99: "250 ms", scenario.MetricServerCPU: "0.25 µs", scenario.MetricRate: "0.25/s", scenario.MetricViolations: "0.25",
	} {
		x := report.Threshold{Threshold: scenario.Threshold{Metric: metric}, Value: 0.25}
		if got := x.Found(); got != want {
			t.Errorf("%s: %q, want %q", metric, got, want)
		}
	}
	if x := (&report.Threshold{Why: "nothing arrived"}); x.Found() != "nothing arrived" {
		t.Errorf("Found of an unmeasured threshold = %q, want its reason", x.Found())
	}
}
