package run

import (
	"math"

	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scenario"
)

// Judge computes the recovery time of each fault and evaluates the scenario's thresholds. [Run.Do]
// calls it for a single-process run. Otherwise, call it on the merged report.
func Judge(r *report.Report) {
	findRecoveries(r)
	r.Thresholds = nil
	for i := range r.Scenario.Thresholds {
		t := report.Threshold{Threshold: r.Scenario.Thresholds[i]}
		t.Value, t.Why = thresholdValue(r, &t.Threshold)
		t.Held = t.Why == "" && t.Threshold.Holds(t.Value)
		r.Thresholds = append(r.Thresholds, t)
	}
}

// thresholdValue returns the measured value for a threshold, or the reason why there is none.
func thresholdValue(r *report.Report, t *scenario.Threshold) (v float64, why string) {
	if t.Metric == scenario.MetricViolations {
		return float64(r.Violations), ""
	}
	if t.Metric == scenario.MetricRecovery {
		return longestRecovery(r)
	}
	all, cpuUnknown := report.Stage{}, false
	for i := range r.Stages {
		s := &r.Stages[i]
		if t.Stage == "" && s.WarmUp || t.Stage != "" && t.Stage != s.Name {
			continue
		}
		all.Seconds += s.Seconds
		all.Costs.GeneratorCPU += s.Costs.GeneratorCPU
		all.Costs.ServerCPU += s.Costs.ServerCPU
		// A restart resets the server's CPU counter. If one stage lacks the CPU time, the total is
		// unknown.
		cpuUnknown = cpuUnknown || s.Costs.ServerCPU == 0
		for j := range s.Streams {
			if t.Stream == "" || t.Stream == s.Streams[j].Name {
				all.Streams = append(all.Streams, s.Streams[j])
			}
		}
	}
	sum := all.All()
	if sum.Arrivals == 0 {
		return 0, "there were no arrivals"
	}
	if cpuUnknown {
		all.Costs.ServerCPU = 0
	}
	return metricValue(t.Metric, &all, &sum)
}

func metricValue(m scenario.Metric, stage *report.Stage, sum *report.Stream) (v float64, why string) {
	arrivals := float64(sum.Arrivals)
	switch m {
	case scenario.MetricAchieved:
		return float64(sum.InTime) / arrivals, ""
	case scenario.MetricErrors:
		return float64(sum.Failed) / arrivals, ""
	case scenario.MetricUnstarted:
		return float64(sum.Unstarted) / arrivals, ""
	case scenario.MetricUnprotected:
		return float64(sum.Decisions["UNPROTECTED"]) / arrivals, ""
	case scenario.MetricRate:
		return stage.Achieved(), ""
	case scenario.MetricIntendedP50:
		return sum.Intended.Quantile(0.5).Seconds(), ""
	case scenario.MetricIntendedP90:
		return sum.Intended.Quantile(0.9).Seconds(), ""
	case scenario.MetricIntendedP99:
		return sum.Intended.Quantile(0.99).Seconds(), ""
	case scenario.MetricIntendedP999:
		return sum.Intended.Quantile(0.999).Seconds(), ""
	case scenario.MetricServiceP50:
		return sum.Service.Quantile(0.5).Seconds(), ""
	case scenario.MetricServiceP99:
		return sum.Service.Quantile(0.99).Seconds(), ""
	case scenario.MetricServerCPU:
		return microsPerClaim(stage.Costs.ServerCPU, sum)
	case scenario.MetricGeneratorCPU:
		return microsPerClaim(stage.Costs.GeneratorCPU, sum)
	case scenario.MetricViolations, scenario.MetricRecovery: // handled by thresholdValue
	}
	return math.NaN(), "unknown metric"
}

func microsPerClaim(cpu float64, sum *report.Stream) (v float64, why string) {
	if cpu == 0 || sum.Answered == 0 {
		return 0, "CPU time was not measured"
	}
	return cpu * 1e6 / float64(sum.Answered), ""
}
