// Package measured converts a load test report into the input for capacity planning.
package measured

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scenario"
	"github.com/warifu/warifu/retention/capacity"
	"github.com/warifu/warifu/retention/capacity/model"
)

// stageDurationMin is the duration below which a stage (one phase of the load test) is ignored.
const stageDurationMin = 100 * time.Millisecond

// ErrNotEnough means that a report has too little data for a capacity plan.
var ErrNotEnough = errors.New("not enough data for a capacity plan")

// tally sums the claim counts of the stages that the measurement uses.
type tally struct{ answered, fresh, completed float64 }

type builder struct{ *capacity.Measurement }

// Of extracts a measurement from a report. It skips warm-up stages and stages in which the server
// did not keep up.
func Of(r *report.Report) (*capacity.Measurement, error) {
	b := builder{&capacity.Measurement{
		About: fmt.Sprintf("scenario %q, %s, %s, %d cores, %s", r.Scenario.Name, cmp.Or(r.Server.Version, r.Generator.Version),
			cmp.Or(r.Generator.CPU, r.Generator.OS), r.Generator.Cores, r.Began.UTC().Format(time.DateOnly)),
		Store: r.Server.Store, Cores: float64(r.Server.Cores),
	}}
	if r.Server.Rest != nil {
		rest := max(0, *r.Server.Rest) // timing noise can make it negative
		b.Rest = &rest
	}
	var t tally
	for i := range r.Stages {
		if s := &r.Stages[i]; !s.WarmUp && s.KeptUp && s.Seconds >= stageDurationMin.Seconds() {
			b.addStage(s, r, &t)
		}
	}
	if len(b.Points) == 0 || len(b.Levels) == 0 {
		return nil, fmt.Errorf("no stage kept up and recorded a usable server CPU time; run the load test with --metrics: %w", ErrNotEnough)
	}
	slices.SortStableFunc(b.Levels, func(a, b capacity.Level) int { return cmp.Compare(a.Rate, b.Rate) })
	b.RateMost = b.Levels[len(b.Levels)-1].Rate
	b.setWorkload(&r.Scenario, &t)
	b.setGrowth(r)
	b.addCaveats(r)
	b.setKnee(r)
	return b.Measurement, nil
}

// setKnee copies the knee, the highest sustainable rate, from the report. The load test finds it
// with a ramp of increasing rates. If the server kept up with the whole ramp, the knee is only a
// lower bound, and setKnee raises it to the highest rate that any stage sustained.
func (b builder) setKnee(r *report.Report) {
	if r.Knee == nil {
		return
	}
	b.Knee, b.KneeLowerBound = r.Knee.Rate, !r.Knee.Reached()
	if !b.KneeLowerBound {
		if b.RateMost > r.Knee.Broke {
			b.Doubts = append(b.Doubts, fmt.Sprintf("the ramp failed at %s/s, but another stage sustained %s/s; "+
				"the knee may be too low and the plan too large, so repeat the load test", report.Number(r.Knee.Broke), report.Number(b.RateMost)))
		}
		return
	}
	b.Knee = max(b.Knee, b.RateMost)
	var missed *report.Stage
	for i := range r.Stages {
		s := &r.Stages[i]
		if !s.WarmUp && !s.KeptUp && s.Step == 0 && s.Offered() >= b.Knee && (missed == nil || s.Offered() < missed.Offered()) {
			missed = s
		}
	}
	// A stage outside the ramp may have fallen behind only because of a brief stall. Report it as a
	// caveat, instead of treating its rate as the server's limit.
	if missed != nil {
		b.Doubts = append(b.Doubts, fmt.Sprintf("the server did not keep up with %s/s in stage %q, so the knee may be below that rate",
			report.Number(missed.Offered()), missed.Name))
	}
}

// setWorkload describes the workload, as a weighted average of the scenario's streams. It prefers the
// observed duplicate fraction to the configured one.
func (b builder) setWorkload(s *scenario.Scenario, t *tally) {
	total, batchMax := 0.0, 0.0
	b.CallsBounded = true
	ramp := slices.IndexFunc(s.Stages, func(x scenario.Stage) bool { return x.Ramp != nil })
	for i := range s.Streams {
		st := &s.Streams[i]
		weight := cmp.Or(st.Rate, st.Share)
		total += weight
		b.Duplicates += weight * st.Duplicates.Share
		if st.Work == scenario.WorkComplete {
			b.Completes = true
			if st.ResultBytes != nil {
				b.ResultBytes += weight * float64(*st.ResultBytes)
			}
		}
		switch st.Call {
		case scenario.CallBatch:
			batchMax = max(batchMax, float64(st.BatchMax))
		case scenario.CallUnary:
			batchMax = max(batchMax, 1)
		case scenario.CallSDK, scenario.CallDo:
			// The knee is that of the ramp, so SDK clients in other stages do not affect it.
			b.CallsBounded = b.CallsBounded && ramp >= 0 && !st.RunsIn(s.Stages[ramp].Name)
		}
	}
	if total > 0 {
		b.Duplicates, b.ResultBytes = b.Duplicates/total, b.ResultBytes/total
	}
	if t.fresh > 0 {
		b.Duplicates = max(0, 1-t.fresh/t.answered)
	}
	b.setClaimsPerCall(batchMax / (1 + t.completed/t.answered))
}

// setClaimsPerCall sets the maximum number of claims per call. It is never below the batch size that was
// observed at the highest rate.
func (b builder) setClaimsPerCall(batchMax float64) {
	highest, measured := 0.0, 0.0
	for i := range b.Points {
		x := &b.Points[i]
		if x.Calls > 0 && x.Rate >= highest {
			highest, measured = x.Rate, x.Rate/x.Calls
		}
	}
	if b.CallsBounded = b.CallsBounded && batchMax > 0; !b.CallsBounded {
		batchMax = measured * capacity.GatherFactor
	}
	b.ClaimsPerCallMax = max(batchMax, measured)
}

// addStage adds a stage's data points and per-claim costs to the measurement.
func (b builder) addStage(s *report.Stage, r *report.Report, t *tally) {
	all := s.All()
	if all.Answered == 0 || s.Achieved() == 0 {
		return
	}
	points := stagePoints(s, &all, r.Usage)
	clients, streams := stageClients(s, r)
	// Include deferred work such as compactions, because a server under constant load cannot
	// postpone it.
	for i := range points {
		points[i].ServerCPU += points[i].Rate * s.Costs.ServerCPUAfter / float64(all.Answered)
		points[i].Clients, points[i].Streams = clients, streams
	}
	// Implausible points would distort the CPU cost model that is fitted to them.
	if len(points) == 0 || model.Check(points) != nil {
		return
	}
	b.Points, b.Levels = append(b.Points, points...), append(b.Levels, levelOf(s, &all))
	t.answered += float64(all.Answered)
	t.completed += float64(all.Completed)
	// Count new records. A takeover is a grant that creates none.
	t.fresh += max(0, float64(all.Decisions[decisionGranted]-all.Takeovers))
}

const decisionGranted = "GRANTED"

// setGrowth records the peak resource usage, and fits the disk usage to the number of records.
func (b builder) setGrowth(r *report.Report) {
	for _, u := range r.Usage {
		b.MemoryMost, b.RecordsMost = max(b.MemoryMost, u.Memory), max(b.RecordsMost, u.Records)
		b.Filter, b.LogMost = max(b.Filter, u.FilterBytes), max(b.LogMost, u.Log)
	}
	samples, compacted := diskSamples(r)
	if g, err := model.FitGrowth(samples); err == nil { // Growth stays nil if the data cannot be fitted
		b.Growth = &g
		if !compacted && b.Store == capacity.StoreEmbedded {
			b.Doubts = append(b.Doubts, "the run saw fewer than two compactions, so its record size is rough; store two million records or more")
		}
	}
}

// addCaveats adds the reasons why the measurement may be unreliable.
func (b builder) addCaveats(r *report.Report) {
	addIf := func(when bool, format string, args ...any) {
		if when {
			b.Doubts = append(b.Doubts, fmt.Sprintf(format, args...))
		}
	}
	addIf(r.Generator.Loopback, "the server and the generator shared a machine and competed for cores and caches")
	addIf(r.Interrupted, "the run was interrupted")
	addIf(r.Violations > 0, "the run had %d guarantee violations; fix those first", r.Violations)
	addIf(b.Rest == nil, "the server's idle CPU use was not measured separately")
	addIf(len(r.Faults) > 0, "faults were injected during the run")
}
