package run

import (
	"time"

	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scenario"
)

// recoveredIntervals have to keep up in a row: a single one may lie between two
// batches of failures.
const recoveredIntervals = 2

// findRecoveries finds for each fault how long after its end claims kept up again.
// While another fault lasts nothing can recover, so of faults that overlap it counts
// from the end of the last.
func findRecoveries(r *report.Report) {
	for i := range r.Faults {
		f := &r.Faults[i]
		f.Recovered = nil
		over := overWith(r.Faults, f.Ended)
		if from, ok := keptUpFrom(r.Intervals, &r.Scenario.Knee, over); ok {
			took := from - over
			f.Recovered = &took
		}
	}
}

// overWith is when the faults that last at this time are over, and those that began
// meanwhile.
func overWith(faults []report.Fault, at time.Duration) time.Duration {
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

// keptUpFrom is when the first intervals in a row began that kept up, of those that
// began at this time or later: up to an interval late, never early. Intervals in which
// nothing arrived say nothing.
func keptUpFrom(all []report.Interval, k *scenario.Knee, after time.Duration) (from time.Duration, ok bool) {
	row, began := 0, time.Duration(0)
	for i := range all {
		s := &all[i]
		start := began
		began = s.At
		if start < after || s.Arrivals == 0 {
			continue
		}
		if !keptUp(s, k) {
			row = 0
			continue
		}
		if row++; row == 1 {
			from = start
		}
		if row == recoveredIntervals {
			return from, true
		}
	}
	return 0, false
}

// answeredLeast is the share of an interval's arrivals that is answered within it,
// where claims keep up. It is less than a stage's: answers of what came last are the
// next interval's.
const answeredLeast = 0.7

// keptUp says whether nothing failed within an interval, and what came was answered as
// soon as the scenario's knee wants: it is not at work on what came long ago.
func keptUp(s *report.Interval, k *scenario.Knee) bool {
	return s.Failed == 0 && s.Unstarted == 0 && float64(s.Answered) >= answeredLeast*float64(s.Arrivals) && s.IntendedP99 <= k.P99
}

// recovery is the slowest of all faults, in seconds.
func recovery(r *report.Report) (v float64, why string) {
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
