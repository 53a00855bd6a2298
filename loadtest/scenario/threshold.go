package scenario

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/warifu/warifu/internal/input"
)

// A load test runs in stages (periods of time), and its traffic consists of named streams. An arrival
// is one claim that the load generator is scheduled to send.

// Metric names the value that a threshold limits.
type Metric string

// Values of Metric. Fractions range from 0 to 1. Latencies cover the claim but not its completion.
const (
	MetricAchieved     Metric = "achieved"     // answered before the stage ended ÷ arrivals
	MetricErrors       Metric = "errors"       // failed ÷ arrivals
	MetricUnstarted    Metric = "unstarted"    // never sent ÷ arrivals
	MetricViolations   Metric = "violations"   // number of guarantee violations
	MetricRate         Metric = "rate"         // responses per second before the stage ended
	MetricIntendedP50  Metric = "intended_p50" // latency from the scheduled start
	MetricIntendedP90  Metric = "intended_p90"
	MetricIntendedP99  Metric = "intended_p99"
	MetricIntendedP999 Metric = "intended_p999"
	MetricServiceP50   Metric = "service_p50" // latency from sending
	MetricServiceP99   Metric = "service_p99"
	MetricServerCPU    Metric = "server_cpu_us"    // the server's CPU microseconds per claim
	MetricGeneratorCPU Metric = "generator_cpu_us" // the generator's CPU microseconds per claim
	MetricRecovery     Metric = "recovery"         // longest time from the end of an injected fault until the server keeps up with the load
	MetricUnprotected  Metric = "unprotected"      // answered UNPROTECTED ÷ arrivals
)

// The metrics, grouped by the syntax of their values.
var (
	durationMetrics = []Metric{MetricIntendedP50, MetricIntendedP90, MetricIntendedP99, MetricIntendedP999, MetricServiceP50, MetricServiceP99, MetricRecovery}
	fractionMetrics = []Metric{MetricAchieved, MetricErrors, MetricUnstarted, MetricUnprotected}
	numberMetrics   = []Metric{MetricViolations, MetricRate, MetricServerCPU, MetricGeneratorCPU}
	// wholeRunMetrics cannot be restricted to a stage or a stream. cpuMetrics cannot be restricted
	// to a stream.
	wholeRunMetrics = []Metric{MetricViolations, MetricRecovery}
	cpuMetrics      = []Metric{MetricServerCPU, MetricGeneratorCPU}
)

// Threshold is a condition that a run must meet, such as "steady/orders: intended_p99 < 250ms".
// Without a stage, it covers all stages except warm-up. Without a stream, it covers all streams
// together.
type Threshold struct {
	Text   string `json:"text"`
	Stage  string `json:"stage,omitempty"`
	Stream string `json:"stream,omitempty"`
	Metric Metric `json:"metric"`
	Op     string `json:"op"` // <, <=, >, >=, ==
	// Value is in seconds, a fraction or a plain number, depending on Metric.
	Value float64 `json:"value"`
}

var thresholdPattern = regexp.MustCompile(`^(?:([a-z0-9-]+)?(?:/([a-z0-9-]+))?:)?\s*([a-z_0-9]+)\s*(<=|>=|==|<|>)\s*(\S+)$`)

// ParseThreshold parses the form "[stage][/stream]: metric op value".
func ParseThreshold(text string) (Threshold, error) {
	parts := thresholdPattern.FindStringSubmatch(strings.TrimSpace(text))
	if parts == nil {
		return Threshold{}, fmt.Errorf("threshold %q: expected a form such as `intended_p99 < 250ms` or `stage/stream: achieved >= 98%%`", text)
	}
	t := Threshold{Text: text, Stage: parts[1], Stream: parts[2], Metric: Metric(parts[3]), Op: parts[4]}
	var err error
	switch {
	case slices.Contains(durationMetrics, t.Metric):
		var d time.Duration
		d, err = input.Duration(parts[5])
		t.Value = d.Seconds()
	case slices.Contains(fractionMetrics, t.Metric):
		t.Value, err = parseFraction(parts[5])
	case slices.Contains(numberMetrics, t.Metric):
		t.Value, err = input.Float(parts[5])
	default:
		return Threshold{}, fmt.Errorf("threshold %q: unknown metric %q; use one of %s", text, t.Metric, allMetrics())
	}
	if err := t.validate(err, parts[5]); err != nil {
		return Threshold{}, err
	}
	return t, nil
}

// validate checks the threshold's value and scope. parseErr is the error from parsing value, if any.
func (t *Threshold) validate(parseErr error, value string) error {
	switch {
	case parseErr != nil || !within(t.Value, 0, math.MaxFloat64):
		return fmt.Errorf("threshold %q: %q is not a valid value for %s", t.Text, value, t.Metric)
	case slices.Contains(fractionMetrics, t.Metric) && t.Value > 1:
		return fmt.Errorf("threshold %q: %s is a fraction, so its limit is 1 or 100%%", t.Text, t.Metric)
	case slices.Contains(wholeRunMetrics, t.Metric) && (t.Stage != "" || t.Stream != ""):
		return fmt.Errorf("threshold %q: %s covers the whole run and takes no stage or stream", t.Text, t.Metric)
	case slices.Contains(cpuMetrics, t.Metric) && t.Stream != "":
		return fmt.Errorf("threshold %q: CPU cost is measured for all streams together and takes no stream", t.Text)
	}
	return nil
}

func parseFraction(text string) (float64, error) {
	number, percent := strings.CutSuffix(text, "%")
	v, err := input.Float(number)
	if percent {
		v /= 100
	}
	return v, err
}

func allMetrics() string {
	var names []string
	for _, m := range slices.Concat(fractionMetrics, numberMetrics, durationMetrics) {
		names = append(names, string(m))
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// Holds reports whether value meets the threshold.
func (t *Threshold) Holds(value float64) bool {
	switch t.Op {
	case "<":
		return value < t.Value
	case "<=":
		return value <= t.Value
	case ">":
		return value > t.Value
	case ">=":
		return value >= t.Value
	}
	return value == t.Value
}

// UnmarshalYAML reads the text of a threshold.
func (t *Threshold) UnmarshalYAML(node *yaml.Node) error {
	var text string
	if err := node.Decode(&text); err != nil {
		return fmt.Errorf("line %d: a threshold must be a string; quote it if it contains a colon", node.Line)
	}
	parsed, err := ParseThreshold(text)
	if err != nil {
		return fmt.Errorf("line %d: %w", node.Line, err)
	}
	*t = parsed
	return nil
}

// MarshalYAML returns the threshold's original text.
func (t Threshold) MarshalYAML() (any, error) { return t.Text, nil }
