package run

import (
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scenario"
)

// seconds draws a run, a letter for each second: + kept up, - calls failed, o some
// were not started, f answers were far fewer than arrivals, s slow ones, . nothing
// arrived.
func seconds(drawn string) []report.Interval {
	all := make([]report.Interval, len(drawn))
	for i, what := range drawn {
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

func TestFindRecoveries(t *testing.T) {
	t.Parallel()
	const never = -1
	type spell struct{ began, ended float64 }
	for _, c := range []struct {
		name   string
		drawn  string
		faults []spell
		want   []float64 // seconds after their ends
	}{
		{name: "at once", drawn: "++--++++", faults: []spell{{2, 4}}, want: []float64{0}},
		{name: "failures go on", drawn: "++----++", faults: []spell{{2, 4}}, want: []float64{2}},
		{name: "arrivals are not started", drawn: "++--oo++", faults: []spell{{2, 4}}, want: []float64{2}},
		{name: "far fewer answers than arrivals", drawn: "++--ff++", faults: []spell{{2, 4}}, want: []float64{2}},
		{name: "answers of what came long ago", drawn: "++--sss++", faults: []spell{{2, 4}}, want: []float64{3}},
		{name: "a good second between bad ones", drawn: "++--+-+-++", faults: []spell{{2, 4}}, want: []float64{4}},
		{name: "within a second, it counts from the next", drawn: "++--++++", faults: []spell{{2, 3.5}}, want: []float64{0.5}},
		{name: "seconds before the end say nothing", drawn: "++++--++", faults: []spell{{0, 4}}, want: []float64{2}},
		{name: "silence says nothing", drawn: "++--.+.+", faults: []spell{{2, 4}}, want: []float64{1}},
		{name: "silence does not end a row", drawn: "++--+..+-", faults: []spell{{2, 4}}, want: []float64{0}},
		{name: "never", drawn: "++------", faults: []spell{{2, 4}}, want: []float64{never}},
		{name: "a last good second is too little", drawn: "++-----+", faults: []spell{{2, 4}}, want: []float64{never}},
		{name: "nothing arrives any more", drawn: "++--....", faults: []spell{{2, 4}}, want: []float64{never}},
		{name: "one after the other", drawn: "--+++--+++", faults: []spell{{0, 2}, {5, 7}}, want: []float64{0, 0}},
		{name: "the first was not over", drawn: "-------+++", faults: []spell{{0, 2}, {5, 7}}, want: []float64{5, 0}},
		{name: "they overlap", drawn: "------++", faults: []spell{{0, 3}, {2, 5}}, want: []float64{1, 1}},
		{name: "one within the other", drawn: "------++", faults: []spell{{1, 5}, {2, 3}}, want: []float64{1, 1}},
		{name: "a chain of them", drawn: "-------++", faults: []spell{{4, 6}, {0, 3}, {2, 5}}, want: []float64{1, 1, 1}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			r := &report.Report{Intervals: seconds(c.drawn), Scenario: scenario.Scenario{Knee: scenario.Knee{Achieved: 0.95, P99: time.Second}}}
			at := func(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }
			for _, f := range c.faults {
				r.Faults = append(r.Faults, report.Fault{Began: at(f.began), Ended: at(f.ended)})
			}
			findRecoveries(r)
			slowest := 0.0
			for i, want := range c.want {
				switch got := r.Faults[i].Recovered; {
				case want == never && got != nil:
					t.Errorf("fault %d: recovered after %v", i, *got)
				case want != never && (got == nil || *got != at(want)):
					t.Errorf("fault %d: recovered after %v, want %v s", i, got, want)
				}
				slowest = max(slowest, want)
			}
			v, why := longestRecovery(r)
			if (c.want[0] == never) != (why != "") || c.want[0] != never && v != slowest {
				t.Errorf("recovery = %v, %q", v, why)
			}
		})
	}
	if _, why := longestRecovery(&report.Report{}); why == "" {
		t.Error("a run without faults has recovered")
	}
}
