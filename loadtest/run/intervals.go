package run

import (
	"context"
	"time"

	"github.com/warifu/warifu/loadtest/drive"
	"github.com/warifu/warifu/loadtest/latency"
	"github.com/warifu/warifu/loadtest/report"
)

// recordIntervals adds each second's statistics to the load test's report until ctx is done. It
// omits the final partial second, which would look like a drop in throughput.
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
		current, violations := r.current, r.report.Violations
		r.answered += sum.Answered
		if usage != nil {
			usage.Answered = r.answered
			r.samples = append(r.samples, *usage)
		}
		i := intervalOf(r.clock(), current.offered, &sum, waiting)
		r.report.Intervals = append(r.report.Intervals, i)
		r.mu.Unlock()
		r.config.Observe(Progress{
			Stage: current.stage, Step: current.step, Interval: i, Violations: violations, Usage: usage, Left: max(0, current.ends-i.At),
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
