package run

import (
	"context"
	"fmt"
	"time"

	"github.com/warifu/warifu/internal/backoff"
	"github.com/warifu/warifu/loadtest/drive"
	"github.com/warifu/warifu/loadtest/latency"
	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scenario"
)

// recordIntervals adds an interval to the report every second until ctx is done. It omits the final partial
// second, which would look like a drop in throughput.
func (r *Run) recordIntervals(ctx context.Context) {
	ticker := time.NewTicker(reportInterval)
	defer ticker.Stop()
	var sum drive.Second
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		usage := r.usage(ctx)
		sum.Tally, sum.Intended, sum.Service = drive.NewTally(), latency.Histogram{}, latency.Histogram{}
		waiting := 0
		for _, s := range r.streams {
			waiting += s.AddInterval(&sum)
		}
		r.mu.Lock()
		at, violations := r.current, r.report.Violations
		r.answered += sum.Answered
		if usage != nil {
			usage.Answered = r.answered
			r.samples = append(r.samples, *usage)
		}
		i := intervalOf(r.clock(), at.offered, &sum, waiting)
		r.report.Intervals = append(r.report.Intervals, i)
		r.mu.Unlock()
		r.config.Observe(Progress{
			Stage: at.stage, Step: at.step, Interval: i, Violations: violations, Usage: usage, Left: max(0, at.ends-i.At),
		})
	}
}

func intervalOf(at time.Duration, offered float64, s *drive.Second, waiting int) report.Interval {
	return report.Interval{
		At: at, Offered: offered, Arrivals: s.Arrivals, Answered: s.Answered, Failed: s.Failed, Unstarted: s.Unstarted,
		Waiting: int64(waiting), Decisions: s.Decisions,
		IntendedP50: s.Intended.Quantile(0.5), IntendedP99: s.Intended.Quantile(0.99),
		ServiceP50: s.Service.Quantile(0.5), ServiceP99: s.Service.Quantile(0.99),
	}
}

// injectFault waits until f is due, injects it and adds it to the report.
func (r *Run) injectFault(ctx context.Context, f *scenario.Fault) error {
	if backoff.Sleep(ctx, f.At) != nil {
		return nil //nolint:nilerr // the run ended before the fault was due
	}
	fault := report.Fault{Fault: *f, Began: r.clock()}
	err := r.config.Troubles.Make(ctx, f)
	// The time that a restart takes counts toward the recovery, not the fault.
	fault.Ended = min(r.clock(), fault.Began+f.For)
	r.mu.Lock()
	r.report.Faults = append(r.report.Faults, fault)
	r.mu.Unlock()
	if err != nil {
		return fmt.Errorf("fault %s at %v: %w", f.Kind, f.At, err)
	}
	return nil
}
