package run

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scenario"
)

// runStages runs the load test scenario's stages in order, while other goroutines record periodic
// statistics and inject faults.
func (r *Run) runStages(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	backgroundCtx, stop := context.WithCancel(ctx)
	var background sync.WaitGroup
	background.Go(func() { r.recordIntervals(backgroundCtx) })
	for i := range r.config.Scenario.Faults {
		background.Go(func() {
			if err := r.injectFault(backgroundCtx, &r.config.Scenario.Faults[i]); err != nil && backgroundCtx.Err() == nil {
				cancel(err)
			}
		})
	}
	var err error
	for i := range r.config.Scenario.Stages {
		if err = r.runStage(ctx, &r.config.Scenario.Stages[i]); err != nil || ctx.Err() != nil {
			break
		}
	}
	stop()
	background.Wait()
	if cause := context.Cause(ctx); err == nil && cause != nil && !errors.Is(cause, context.Canceled) {
		err = cause
	}
	return err
}

func (r *Run) runStage(ctx context.Context, st *scenario.Stage) error {
	switch {
	case st.Ramp != nil:
		return r.runRamp(ctx, st)
	case st.OfKnee != 0:
		if r.report.Knee == nil || r.report.Knee.Rate == 0 {
			return fmt.Errorf("stage %q: of_knee %v needs a knee, but the server did not keep up at any rate", st.Name, st.OfKnee)
		}
		return r.runStep(ctx, st, 0, st.OfKnee*r.report.Knee.Rate)
	}
	return r.runStep(ctx, st, 0, st.Rate)
}

// runRamp raises the rate until the server fails to keep up, and then bisects to find the knee (the
// highest sustainable rate). While rising, it retries a failed rate once, so that a brief stall is
// not mistaken for the knee.
func (r *Run) runRamp(ctx context.Context, st *scenario.Stage) error {
	sustained, failed := 0.0, 0.0
	number := 0
	try := func(rate float64, tries int) error {
		var last *report.Stage
		for ; tries > 0 && (last == nil || !last.KeptUp); tries-- {
			number++
			if err := r.runStep(ctx, st, number, rate); err != nil || ctx.Err() != nil {
				return err
			}
			last = &r.report.Stages[len(r.report.Stages)-1]
		}
		r.updateKnee(last, rate)
		if last.KeptUp {
			sustained = rate
		} else {
			failed = rate
		}
		return nil
	}
	for _, rate := range st.Ramp.Rates() {
		if err := try(rate, rampStepTries); err != nil {
			return err
		}
		if failed != 0 || ctx.Err() != nil {
			break
		}
	}
	for i := 0; i < st.Ramp.Refines() && sustained != 0 && failed != 0 && ctx.Err() == nil; i++ {
		if err := try((sustained+failed)/2, 1); err != nil {
			return err
		}
	}
	return nil
}

func (r *Run) updateKnee(s *report.Stage, rate float64) {
	if s.WarmUp {
		return
	}
	if r.report.Knee == nil {
		r.report.Knee = &report.Knee{}
	}
	if s.KeptUp {
		r.report.Knee.Rate = max(r.report.Knee.Rate, s.Achieved())
		return
	}
	if r.report.Knee.Broke == 0 || rate < r.report.Knee.Broke {
		r.report.Knee.Broke, r.report.Knee.Why = rate, s.Missed(&r.config.Scenario.Knee)
	}
}

// runStep runs one stage or ramp step at a fixed rate and adds its results to the report.
func (r *Run) runStep(ctx context.Context, st *scenario.Stage, number int, rate float64) error {
	before := r.takeSnapshot(ctx)
	from := r.clock()
	rates := r.rates(st, rate)
	offered := 0.0
	for _, x := range rates {
		offered += x
	}
	r.mu.Lock()
	r.current = stageState{stage: st.Name, step: number, ends: from + st.For, offered: offered}
	r.mu.Unlock()
	out := report.Stage{Name: st.Name, Step: number, WarmUp: st.WarmUp, From: from, Streams: make([]report.Stream, len(r.streams))}
	drain, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	limit := time.AfterFunc(st.For+r.drainTimeout(), stop)
	defer limit.Stop()
	var interruptedAt atomic.Int64 // time into the stage at which it was interrupted, or 0
	defer context.AfterFunc(ctx, func() {
		interruptedAt.Store(int64(r.clock() - from))
		limit.Reset(interruptedDrainMax)
	})()
	var wg sync.WaitGroup
	for i, s := range r.streams {
		if rates[i] == 0 {
			out.Streams[i] = report.Stream{Name: s.Name}
			continue
		}
		wg.Go(func() { out.Streams[i] = s.Run(ctx, drain, rates[i], st.For) })
	}
	wg.Wait()
	out.Seconds = min(st.For, r.clock()-from).Seconds()
	if at := time.Duration(interruptedAt.Load()); at > 0 {
		out.Seconds = min(out.Seconds, at.Seconds())
	}
	out.Costs = costs(before, r.takeSnapshot(ctx))
	out.KeptUp = out.Missed(&r.config.Scenario.Knee) == ""
	if st.Settle {
		out.Costs.ServerCPUAfter = r.settle(ctx)
	}
	r.report.Stages = append(r.report.Stages, out)
	return nil
}

// drainTimeout returns how long to wait for the calls still in flight when a stage ends. It allows
// for a handler that started at the very end.
func (r *Run) drainTimeout() time.Duration {
	longest := time.Duration(0)
	for i := range r.config.Scenario.Streams {
		longest = max(longest, r.config.Scenario.Streams[i].HandlerTime)
	}
	return longest + drainMax
}

// rates returns the rate at which this process must generate each of the scenario's streams of
// traffic. It is 0 for streams that do not run in the stage.
func (r *Run) rates(st *scenario.Stage, rate float64) []float64 {
	streams := r.config.Scenario.Streams
	rates, shares := make([]float64, len(streams)), 0.0
	for i := range streams {
		if streams[i].RunsIn(st.Name) {
			shares += streams[i].Share
		}
	}
	for i := range streams {
		if !streams[i].RunsIn(st.Name) {
			continue
		}
		rates[i] = streams[i].Rate
		if rates[i] == 0 {
			rates[i] = rate * streams[i].Share / shares
		}
		rates[i] /= float64(r.config.Processes)
	}
	return rates
}
