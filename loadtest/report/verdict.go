package report

import (
	"fmt"
	"strings"
	"time"

	"github.com/warifu/warifu/loadtest/scenario"
)

// Passed reports whether the run finished, violated no guarantee and met every threshold.
func (r *Report) Passed() bool {
	return !r.Interrupted && r.Violations == 0 && len(r.missed()) == 0
}

// Verdict summarizes whether the run upheld the guarantees, whether it met its thresholds, and
// whether the load generator kept up.
func (r *Report) Verdict() string {
	var parts []string
	if r.Interrupted {
		parts = append(parts, "the run was interrupted")
	}
	switch n := r.Violations; n {
	case 0:
		parts = append(parts, "no guarantee was violated")
	case 1:
		parts = append(parts, "a guarantee was violated")
	default:
		parts = append(parts, fmt.Sprintf("guarantees were violated %s times", Number(float64(n))))
	}
	switch missed, all := len(r.missed()), len(r.Thresholds); {
	case all == 0:
		parts = append(parts, "no thresholds were set")
	case missed == 0:
		parts = append(parts, fmt.Sprintf("all thresholds were met (%d)", all))
	default:
		parts = append(parts, fmt.Sprintf("%d of %d thresholds were missed", missed, all))
	}
	switch r.Headroom().Verdict {
	case HeadroomOK:
		parts = append(parts, "the generator kept up")
	case HeadroomSuspect:
		parts = append(parts, "the generator may have affected some results")
	case HeadroomBound:
		parts = append(parts, "the generator limited some results")
	}
	for i, part := range parts {
		parts[i] = strings.ToUpper(part[:1]) + part[1:] + "."
	}
	return strings.Join(parts, " ")
}

func (r *Report) missed() []Threshold {
	var missed []Threshold
	for i := range r.Thresholds {
		if !r.Thresholds[i].Held {
			missed = append(missed, r.Thresholds[i])
		}
	}
	return missed
}

// Bend describes in prose the highest rate that the server sustained (the knee). It returns "" if
// the run had no ramp, a stage that raises the rate in steps.
func (r *Report) Bend() string {
	k := r.Knee
	switch {
	case k == nil:
		return ""
	case k.Rate == 0:
		return fmt.Sprintf("The server did not keep up at any rate. At %s/s offered, %s.", Number(k.Broke), k.Why)
	case !k.Reached():
		return fmt.Sprintf("The knee was not reached. The server kept up with %s claims/s, the highest rate of the ramp, "+
			"so that rate is only a lower bound.", Number(k.Rate))
	}
	return fmt.Sprintf("The knee is at %s claims/s. At %s/s offered, %s.", Number(k.Rate), Number(k.Broke), k.Why)
}

// Found formats the measured value with its unit, or returns the reason why there is none.
func (t *Threshold) Found() string {
	if t.Why != "" {
		return t.Why
	}
	switch t.Metric {
	case scenario.MetricAchieved, scenario.MetricErrors, scenario.MetricUnstarted, scenario.MetricUnprotected:
		return Share(t.Value)
	case scenario.MetricIntendedP50, scenario.MetricIntendedP90, scenario.MetricIntendedP99, scenario.MetricIntendedP999,
		scenario.MetricServiceP50, scenario.MetricServiceP99, scenario.MetricRecovery:
		return Took(time.Duration(t.Value * float64(time.Second)))
	case scenario.MetricServerCPU, scenario.MetricGeneratorCPU:
		return Number(t.Value) + " µs"
	case scenario.MetricRate:
		return Number(t.Value) + "/s"
	case scenario.MetricViolations:
	}
	return Number(t.Value)
}
