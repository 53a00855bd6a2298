package report

import "fmt"

// ToleranceDefault is the relative change that counts as noise. Two load test runs of the same
// build differ by about this much on an idle machine.
const ToleranceDefault = 0.10

// Trend classifies a change between two runs.
type Trend string

// Values of Trend.
const (
	TrendBetter  Trend = "better"
	TrendWorse   Trend = "worse"
	TrendSame    Trend = "same"
	TrendUnknown Trend = "unknown" // a value is missing or only a lower bound
)

// Quantity names a compared metric.
type Quantity string

// The quantities compared for each stage (phase) of a load test. CPU time is per answered claim.
// QuantityErrors is the fraction of scheduled events that failed, and QuantityUnstarted is the
// fraction that was never sent.
const (
	QuantityAchieved     Quantity = "achieved"
	QuantityIntendedP50  Quantity = "intended_p50"
	QuantityIntendedP99  Quantity = "intended_p99"
	QuantityServiceP99   Quantity = "service_p99"
	QuantityServerCPU    Quantity = "server_cpu_us"
	QuantityGeneratorCPU Quantity = "generator_cpu_us"
	QuantityErrors       Quantity = "errors"
	QuantityUnstarted    Quantity = "unstarted"
	// QuantityKnee is the knee, the highest rate that the server sustained. It applies to the whole
	// run.
	QuantityKnee Quantity = "knee"
)

// Change is one quantity in the baseline run A and the compared run B. Latencies are in seconds,
// and CPU times in microseconds.
type Change struct {
	Quantity Quantity `json:"quantity"`
	A        float64  `json:"a"`
	B        float64  `json:"b"`
	// ALowerBound and BLowerBound mean that the knee is only a lower bound, because the server kept
	// up with every rate in that run.
	ALowerBound bool `json:"a_lower_bound,omitempty"`
	BLowerBound bool `json:"b_lower_bound,omitempty"`
	// Ratio is B ÷ A. It is absent if either is 0, unknown or a lower bound.
	Ratio *float64 `json:"ratio,omitempty"`
	Trend Trend    `json:"trend"`
	// Noise, if set, explains why the change is unreliable.
	Noise string `json:"noise,omitempty"`
}

// StageChange compares a stage that both runs have.
type StageChange struct {
	Name   string `json:"name"`
	Step   int    `json:"step,omitempty"`
	WarmUp bool   `json:"warm_up,omitempty"`
	// Apart is true if the runs sent different rates in this stage, so that the results are not
	// comparable. That can happen in a ramp, a stage whose rate rises in steps.
	Apart   bool     `json:"apart,omitempty"`
	Changes []Change `json:"changes"`
}

// ThresholdChange records whether each run met a threshold. A or B is nil if that run does not have
// the threshold.
type ThresholdChange struct {
	Text string `json:"text"`
	A    *bool  `json:"a,omitempty"`
	B    *bool  `json:"b,omitempty"`
}

// Comparison is the result of [Compare].
type Comparison struct {
	Tolerance float64 `json:"tolerance"`
	// Differences lists the ways in which the setups of the runs differ.
	Differences []string          `json:"differences,omitempty"`
	Stages      []StageChange     `json:"stages"`
	OnlyA       []string          `json:"only_a,omitempty"`
	OnlyB       []string          `json:"only_b,omitempty"`
	Knee        *Change           `json:"knee,omitempty"`
	Violations  [2]int64          `json:"violations"`
	Thresholds  []ThresholdChange `json:"thresholds,omitempty"`
	// Notes are caveats for the whole comparison.
	Notes []string `json:"notes"`
}

// Compare compares run b with the baseline a. Changes within tolerance, a fraction of a's value,
// get [TrendSame].
func Compare(a, b *Report, tolerance float64) *Comparison {
	c := &Comparison{Tolerance: tolerance, Differences: differences(a, b), Violations: [2]int64{a.Violations, b.Violations}}
	type key struct {
		name string
		step int
	}
	stagesOfA := map[key]*Stage{}
	for i := range a.Stages {
		stagesOfA[key{a.Stages[i].Name, a.Stages[i].Step}] = &a.Stages[i]
	}
	both := map[key]bool{}
	for i := range b.Stages {
		s := &b.Stages[i]
		k := key{s.Name, s.Step}
		if stagesOfA[k] == nil {
			c.OnlyB = append(c.OnlyB, s.Title())
			continue
		}
		both[k] = true
		c.Stages = append(c.Stages, stageChange(stagesOfA[k], s, tolerance))
	}
	for i := range a.Stages {
		if s := &a.Stages[i]; !both[key{s.Name, s.Step}] {
			c.OnlyA = append(c.OnlyA, s.Title())
		}
	}
	if a.Knee != nil && b.Knee != nil {
		c.Knee = kneeChange(a.Knee, b.Knee, tolerance)
	}
	c.Thresholds = thresholdChanges(a, b)
	c.Notes = []string{"Results vary between runs, especially the 99th percentile. Repeat both runs alternately before you trust a change."}
	return c
}

// regressionQuantities has the quantities that Regressions checks. The value is true if higher is better.
var regressionQuantities = map[Quantity]bool{QuantityAchieved: true, QuantityIntendedP50: false, QuantityServerCPU: false, QuantityKnee: true}

// Regressions lists each achieved rate, median latency, server CPU time and knee that is worse in
// run B by more than the given fraction. It skips warm-up stages and stages whose offered rates
// differ.
func (c *Comparison) Regressions(fraction float64) []string {
	var all []string
	for i := range c.Stages {
		s := &c.Stages[i]
		for j := range s.Changes {
			if !s.WarmUp && !s.Apart && s.Changes[j].regressed(fraction) {
				all = append(all, fmt.Sprintf("%s: %s", s.Title(), s.Changes[j].String()))
			}
		}
	}
	if c.Knee != nil && c.Knee.regressed(fraction) {
		all = append(all, c.Knee.String())
	}
	return all
}

func (c *Change) regressed(fraction float64) bool {
	if c.BLowerBound {
		return false
	}
	higherIsBetter, ok := regressionQuantities[c.Quantity]
	// Zero normally means unknown, but a rate that fell to zero is a regression.
	return ok && (higherIsBetter && c.A > 0 && c.B == 0 || trend(c.A, c.B, higherIsBetter, fraction) == TrendWorse)
}

// Title returns the stage's name, followed by the step number in a ramp.
func (s *StageChange) Title() string { return (&Stage{Name: s.Name, Step: s.Step}).Title() }
