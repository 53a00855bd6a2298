package run

import (
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scenario"
)

// parseTimeline returns one interval for each character:
//
//	'+'  healthy
//	'-'  a call failed
//	'o'  an arrival was not started
//	'f'  fewer than 70 % of the arrivals were answered
//	's'  p99 latency was above the limit of 1 s
//	'.'  no arrivals
func parseTimeline(timeline string) []report.Interval {
	all := make([]report.Interval, len(timeline))
	for i, what := range timeline {
		s := &all[i]
		*s = report.Interval{At: time.Duration(i+1) * time.Second, Arrivals: 100, Answered: 71, IntendedP99: 900 * time.Millisecond}
		switch what {
		case '-':
			s.Failed = 1
		case 'o':
			s.Unstarted = 1
		case 'f':
			s.Answered = 69
		case 's':
			s.IntendedP99 = 1100 * time.Millisecond
		case '.':
			s.Arrivals, s.Answered = 0, 0
		}
	}
	return all
}

// Overlapping faults count as one, from the end of the last.
func TestRecoveryIsTheTimeFromAFaultsEndToTwoHealthySeconds(t *testing.T) {
	t.Parallel()
	const never = -1
	type span struct{ began, ended float64 }
	for _, c := range []struct {
		name     string
		timeline string
		faults   []span
		want     []float64 // recovery time of each fault, in seconds
	}{
		{name: "at once", timeline: "++--++++", faults: []span{{2, 4}}, want: []float64{0}},
		{name: "failures go on", timeline: "++----++", faults: []span{{2, 4}}, want: []float64{2}},
		{name: "arrivals are not started", timeline: "++--oo++", faults: []span{{2, 4}}, want: []float64{2}},
		{name: "far fewer answers than arrivals", timeline: "++--ff++", faults: []span{{2, 4}}, want: []float64{2}},
		{name: "slow answers", timeline: "++--sss++", faults: []span{{2, 4}}, want: []float64{3}},
		{name: "a good second between bad ones", timeline: "++--+-+-++", faults: []span{{2, 4}}, want: []float64{4}},
		{name: "fault ends in the middle of a second", timeline: "++--++++", faults: []span{{2, 3.5}}, want: []float64{0.5}},
		{name: "healthy seconds during the fault do not count", timeline: "++++--++", faults: []span{{0, 4}}, want: []float64{2}},
		{name: "an idle second is not healthy", timeline: "++--.+.+", faults: []span{{2, 4}}, want: []float64{1}},
		{name: "idle seconds do not break a healthy run", timeline: "++--+..+-", faults: []span{{2, 4}}, want: []float64{0}},
		{name: "never", timeline: "++------", faults: []span{{2, 4}}, want: []float64{never}},
		{name: "one healthy second at the end is not enough", timeline: "++-----+", faults: []span{{2, 4}}, want: []float64{never}},
		{name: "nothing arrives any more", timeline: "++--....", faults: []span{{2, 4}}, want: []float64{never}},
		{name: "one after the other", timeline: "--+++--+++", faults: []span{{0, 2}, {5, 7}}, want: []float64{0, 0}},
		{name: "second fault before the first recovery", timeline: "-------+++", faults: []span{{0, 2}, {5, 7}}, want: []float64{5, 0}},
		{name: "they overlap", timeline: "------++", faults: []span{{0, 3}, {2, 5}}, want: []float64{1, 1}},
		{name: "one within the other", timeline: "------++", faults: []span{{1, 5}, {2, 3}}, want: []float64{1, 1}},
		{name: "a chain of them", timeline: "-------++", faults: []span{{4, 6}, {0, 3}, {2, 5}}, want: []float64{1, 1, 1}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			r := &report.Report{Intervals: parseTimeline(c.timeline), Scenario: scenario.Scenario{Knee: scenario.Knee{Achieved: 0.95, P99: time.Second}}}
			at := func(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }
			for _, f := range c.faults {
				r.Faults = append(r.Faults, report.Fault{Began: at(f.began), Ended: at(f.ended)})
			}
			findRecoveries(r)
			slowest := 0.0
			for i, want := range c.want {
				switch got := r.Faults[i].Recovered; {
				case want == never && got != nil:
					t.Errorf("fault %d: recovered after %v, want never", i, *got)
				case want != never && (got == nil || *got != at(want)):
					t.Errorf("fault %d: recovered after %v, want %v s", i, got, want)
				}
				slowest = max(slowest, want)
			}
			v, why := longestRecovery(r)
			if (c.want[0] == never) != (why != "") || c.want[0] != never && v != slowest {
				t.Errorf("longestRecovery = %v, %q; want the longest of %v, or a reason if there was none", v, why, c.want)
			}
		})
	}
	if _, why := longestRecovery(&report.Report{}); why == "" {
		t.Error("longestRecovery of a run without faults gave no reason")
	}
}
