package run

import (
	"context"
	"fmt"
	"time"

	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scenario"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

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

// recoveredIntervals is the number of consecutive reporting intervals in which the server must keep
// up with the load to count as recovered. One good interval could fall between two bursts of
// failures.
const recoveredIntervals = 2

// findRecoveries sets each fault's recovery time. For overlapping faults, it counts from the end of
// the last one.
func findRecoveries(r *report.Report) {
	for i := range r.Faults {
		f := &r.Faults[i]
		f.Recovered = nil
		endedAt := faultsEndAt(r.Faults, f.Ended)
		if from, ok := keptUpFrom(r.Intervals, &r.Scenario.Knee, endedAt); ok {
			took := from - endedAt
			f.Recovered = &took
		}
	}
}

// faultsEndAt returns the first moment at or after the given time when no fault is active.
func faultsEndAt(faults []report.Fault, at time.Duration) time.Duration {
	for again := true; again; {
		again = false
		for i := range faults {
			if f := &faults[i]; f.Began < at && f.Ended > at {
				at, again = f.Ended, true
			}
		}
	}
	return at
}

// keptUpFrom returns the start of the first streak of recoveredIntervals intervals in which the
// server kept up. It skips intervals that have no arrivals or start before the given time. The
// result can be up to one interval late, but is never early.
func keptUpFrom(all []report.Interval, k *scenario.Knee, after time.Duration) (from time.Duration, ok bool) {
	streak, began := 0, time.Duration(0)
	for i := range all {
		s := &all[i]
		start := began
		began = s.At
		if start < after || s.Arrivals == 0 {
			continue
		}
		if !keptUp(s, k) {
			streak = 0
			continue
		}
		if streak++; streak == 1 {
			from = start
		}
		if streak == recoveredIntervals {
			return from, true
		}
	}
	return 0, false
}

// answeredFractionMin is the fraction of an interval's requests that must be answered within that
// interval. It is well below 1, because the responses to the last requests fall into the next
// interval.
const answeredFractionMin = 0.7

// keptUp reports whether an interval had no failures, enough responses, and a p99 latency of at
// most k.P99. A server that is still clearing a backlog fails the latency check.
func keptUp(s *report.Interval, k *scenario.Knee) bool {
	return s.Failed == 0 && s.Unstarted == 0 && float64(s.Answered) >= answeredFractionMin*float64(s.Arrivals) && s.IntendedP99 <= k.P99
}

// longestRecovery returns the longest recovery time in seconds, or the reason why there is none.
func longestRecovery(r *report.Report) (v float64, why string) {
	if len(r.Faults) == 0 {
		return 0, "no fault was injected"
	}
	for i := range r.Faults {
		if r.Faults[i].Recovered == nil {
			return 0, "did not recover after " + string(r.Faults[i].Kind)
		}
		v = max(v, r.Faults[i].Recovered.Seconds())
	}
	return v, ""
}
