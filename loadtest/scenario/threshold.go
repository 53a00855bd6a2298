package scenario

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/warifu/warifu/api/input"
)

// Metric is what a threshold is about.
type Metric string

// The metrics. Shares are of arrivals, 0-1; times are of the claim alone.
const (
	MetricAchieved     Metric = "achieved"     // answered before the stage ended ÷ arrivals
	MetricErrors       Metric = "errors"       // failed ÷ arrivals
	MetricUnstarted    Metric = "unstarted"    // never sent ÷ arrivals
	MetricViolations   Metric = "violations"   // broken promises, a count
	MetricRate         Metric = "rate"         // such answers a second
	MetricIntendedP50  Metric = "intended_p50" // from when it was due
	MetricIntendedP90  Metric = "intended_p90"
	MetricIntendedP99  Metric = "intended_p99"
	MetricIntendedP999 Metric = "intended_p999"
	MetricServiceP50   Metric = "service_p50" // from when it was sent
	MetricServiceP99   Metric = "service_p99"
	MetricServerCPU    Metric = "server_cpu_us"    // microseconds of CPU for a claim
	MetricGeneratorCPU Metric = "generator_cpu_us" // the same, of the generator
	MetricRecovery     Metric = "recovery"         // from the end of the last fault until claims keep up again
	MetricUnprotected  Metric = "unprotected"      // answered UNPROTECTED ÷ arrivals
)

// times are the metrics that are durations; counts have neither unit nor bound.
var (
	times  = []Metric{MetricIntendedP50, MetricIntendedP90, MetricIntendedP99, MetricIntendedP999, MetricServiceP50, MetricServiceP99, MetricRecovery}
	shares = []Metric{MetricAchieved, MetricErrors, MetricUnstarted, MetricUnprotected}
	counts = []Metric{MetricViolations, MetricRate, MetricServerCPU, MetricGeneratorCPU}
	// wholes have no stage and no stream, prices no stream.
	wholes = []Metric{MetricViolations, MetricRecovery}
	prices = []Metric{MetricServerCPU, MetricGeneratorCPU}
)

// Threshold is what must hold: "steady/orders: intended_p99 < 250ms". Without a
// stage it is about all stages that count, without a stream about all streams
// together.
type Threshold struct {
	Text   string `json:"text"`
	Stage  string `json:"stage,omitempty"`
	Stream string `json:"stream,omitempty"`
	Metric Metric `json:"metric"`
	Op     string `json:"op"` // <, <=, >, >=, ==
	// Value is seconds, a share, or a count.
	Value float64 `json:"value"`
}

var thresholdForm = regexp.MustCompile(`^(?:([a-z0-9-]+)?(?:/([a-z0-9-]+))?:)?\s*([a-z_0-9]+)\s*(<=|>=|==|<|>)\s*(\S+)$`)

// ParseThreshold reads a threshold as it stands in a scenario.
func ParseThreshold(text string) (Threshold, error) {
	parts := thresholdForm.FindStringSubmatch(strings.TrimSpace(text))
	if parts == nil {
		return Threshold{}, fmt.Errorf("threshold %q: expected a form such as `intended_p99 < 250ms` or `stage/stream: achieved >= 98%%`", text)
	}
	t := Threshold{Text: text, Stage: parts[1], Stream: parts[2], Metric: Metric(parts[3]), Op: parts[4]}
	var err error
	switch {
	case slices.Contains(times, t.Metric):
		var d time.Duration
		d, err = input.Duration(parts[5])
		t.Value = d.Seconds()
	case slices.Contains(shares, t.Metric):
		t.Value, err = parseShare(parts[5])
	case slices.Contains(counts, t.Metric):
		t.Value, err = input.Float(parts[5])
	default:
		return Threshold{}, fmt.Errorf("threshold %q: unknown metric %q; use one of %s", text, t.Metric, allMetrics())
	}
	if err := t.refusal(err, parts[5]); err != nil {
		return Threshold{}, err
	}
	return t, nil
}

// refusal says what is wrong with a threshold whose value was read, or not.
func (t *Threshold) refusal(unread error, value string) error {
	switch {
	case unread != nil || !within(t.Value, 0, math.MaxFloat64):
		return fmt.Errorf("threshold %q: %q is not a valid value for %s", t.Text, value, t.Metric)
	case slices.Contains(shares, t.Metric) && t.Value > 1:
		return fmt.Errorf("threshold %q: %s is a fraction, so its limit is 1 or 100%%", t.Text, t.Metric)
	case slices.Contains(wholes, t.Metric) && (t.Stage != "" || t.Stream != ""):
		return fmt.Errorf("threshold %q: %s covers the whole run and takes no stage or stream", t.Text, t.Metric)
	case slices.Contains(prices, t.Metric) && t.Stream != "":
		return fmt.Errorf("threshold %q: CPU cost is measured for all streams together and takes no stream", t.Text)
	}
	return nil
}

func parseShare(text string) (float64, error) {
	number, percent := strings.CutSuffix(text, "%")
	v, err := input.Float(number)
	if percent {
		v /= 100
	}
	return v, err
}

func allMetrics() string {
	var names []string
	for _, m := range slices.Concat(shares, counts, times) {
		names = append(names, string(m))
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// Holds says whether a value is within the threshold.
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

// MarshalYAML writes it as it was read.
func (t Threshold) MarshalYAML() (any, error) { return t.Text, nil }
