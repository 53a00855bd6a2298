package scenario_test

import (
	"strings"
	"testing"

	"github.com/warifu/warifu/loadtest/scenario"
)

// The syntax is "[stage][/stream]: metric op value". Durations become seconds, and
// percentages become fractions.
func TestParseThresholdAcceptsValidAndExplainsInvalidText(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]scenario.Threshold{
		"intended_p99 < 250ms":               {Metric: scenario.MetricIntendedP99, Op: "<", Value: 0.25},
		"intended_p50<1s":                    {Metric: scenario.MetricIntendedP50, Op: "<", Value: 1},
		"intended_p90 <= 1m":                 {Metric: scenario.MetricIntendedP90, Op: "<=", Value: 60},
		"intended_p999 < 2s":                 {Metric: scenario.MetricIntendedP999, Op: "<", Value: 2},
		"service_p50 < 1500us":               {Metric: scenario.MetricServiceP50, Op: "<", Value: 0.0015},
		"service_p99 < 5ms":                  {Metric: scenario.MetricServiceP99, Op: "<", Value: 0.005},
		"recovery < 10s":                     {Metric: scenario.MetricRecovery, Op: "<", Value: 10},
		"steady/orders: achieved >= 98%":     {Stage: "steady", Stream: "orders", Metric: scenario.MetricAchieved, Op: ">=", Value: 0.98},
		"steady: errors < 0.001":             {Stage: "steady", Metric: scenario.MetricErrors, Op: "<", Value: 0.001},
		"/orders: unstarted == 0":            {Stream: "orders", Metric: scenario.MetricUnstarted, Op: "==", Value: 0},
		"unprotected <= 100%":                {Metric: scenario.MetricUnprotected, Op: "<=", Value: 1},
		"violations == 0":                    {Metric: scenario.MetricViolations, Op: "==", Value: 0},
		"half: rate > 1e4":                   {Stage: "half", Metric: scenario.MetricRate, Op: ">", Value: 1e4},
		"half: server_cpu_us < 30.5":         {Stage: "half", Metric: scenario.MetricServerCPU, Op: "<", Value: 30.5},
		"  half:generator_cpu_us   <=   15 ": {Stage: "half", Metric: scenario.MetricGeneratorCPU, Op: "<=", Value: 15},
	} {
		want.Text = text
		if got, err := scenario.ParseThreshold(text); err != nil || got != want {
			t.Errorf("ParseThreshold(%q) = %+v, %v; want %+v", text, got, err, want)
		}
	}
	for text, want := range map[string]string{
		"":                               "expected a form",
		"achieved":                       "expected a form",
		"achieved => 1":                  "expected a form",
		"a/b/c: errors < 1":              "expected a form",
		"errors < 1 2":                   "expected a form",
		"speed > 9":                      `unknown metric "speed"`,
		"achieved >= fast":               `"fast" is not a valid value for achieved`,
		"achieved >= 98":                 "limit is 1 or 100%",
		"achieved >= -1%":                `"-1%" is not a valid value`,
		"achieved >= NaN":                "is not a valid value",
		"rate > Inf":                     "is not a valid value",
		"rate > 5%":                      "is not a valid value",
		"rate > -1":                      "is not a valid value",
		"intended_p99 < 5":               "is not a valid value",
		"intended_p99 < -5s":             "is not a valid value",
		"steady: violations == 0":        "the whole run",
		"/orders: recovery < 1s":         "the whole run",
		"steady/orders: server_cpu_us<1": "takes no stream",
	} {
		if got, err := scenario.ParseThreshold(text); err == nil || !strings.Contains(err.Error(), want) || got != (scenario.Threshold{}) {
			t.Errorf("ParseThreshold(%q) = %+v, %v; want an error containing %q", text, got, err, want)
		}
	}
}

func TestThresholdHoldsAccordingToItsOperator(t *testing.T) {
	t.Parallel()
	for op, want := range map[string][3]bool{ // below, at and above the value
		"<": {true, false, false}, "<=": {true, true, false}, "==": {false, true, false},
		">=": {false, true, true}, ">": {false, false, true},
	} {
		h := scenario.Threshold{Op: op, Value: 2}
		if got := [3]bool{h.Holds(1), h.Holds(2), h.Holds(3)}; got != want {
			t.Errorf("%s 2: Holds(1, 2, 3) = %v, want %v", op, got, want)
		}
	}
}
