package report_test

import (
	"bytes"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/report/reporttest"
)

// parts is the sample as n processes would have found it, each as much, without its
// ramp.
func parts(n int) []*report.Report {
	all := make([]*report.Report, n)
	for i := range all {
		r := reporttest.Sample()
		r.Scenario.Stages, r.Stages, r.Knee = r.Scenario.Stages[:2], r.Stages[:2], nil
		r.Process, r.Processes, r.Thresholds = i, n, nil
		r.Began = r.Began.Add(time.Duration(i) * 10 * time.Millisecond)
		if i > 0 {
			r.Usage, r.Faults, r.Server = nil, nil, report.Server{URL: "http://elsewhere:1"}
			for j := range r.Stages {
				r.Stages[j].Costs = report.Costs{GeneratorCPU: r.Stages[j].Costs.GeneratorCPU}
			}
		}
		all[i] = r
	}
	return all
}

func TestMerge(t *testing.T) {
	t.Parallel()
	all := parts(3)
	all[1].Stages[1].Streams[0].Intended.Record(3 * time.Second)
	all[2].Stages[1].Streams[0].Errors = map[string]int64{"unavailable": 7}
	all[2].Generator.IdleRate = 1000
	all[2].Ended = all[2].Ended.Add(time.Minute)
	all[1].Stages[1].From, all[1].Stages[1].Seconds = 4*time.Second, 11
	m, err := report.Merge([]*report.Report{all[2], all[0], all[1]})
	if err != nil {
		t.Fatal(err)
	}
	one := reporttest.Sample()
	s, of := &m.Stages[1], &one.Stages[1]
	tally, want := s.Streams[0].Tally, of.Streams[0].Tally
	if tally.Arrivals != 3*want.Arrivals || tally.InTime != 3*want.InTime || tally.Decisions["GRANTED"] != 3*want.Decisions["GRANTED"] || tally.Errors["unavailable"] != 7 {
		t.Errorf("tally %+v, of one %+v", tally, want)
	}
	if n := s.Streams[0].Intended.Count(); n != 3*of.Streams[0].Intended.Count()+1 || s.Streams[0].Intended.Max().Round(time.Second) != 3*time.Second {
		t.Errorf("%d of intended latency, at most %v", n, s.Streams[0].Intended.Max())
	}
	if s.Offered() != 6000 || s.Seconds != 11 || s.From != 4*time.Second {
		t.Errorf("offered %v for %v s from %v", s.Offered(), s.Seconds, s.From)
	}
	if c := s.Costs; c.GeneratorCPU < 2.9*of.Costs.GeneratorCPU || c.GeneratorCPU > 3.1*of.Costs.GeneratorCPU || c.ServerCPU != of.Costs.ServerCPU || c.RPCs != of.Costs.RPCs {
		t.Errorf("costs %+v, of one %+v", c, of.Costs)
	}
	if g := m.Generator; g.Processes != 3 || g.IdleRate != 1000 || m.Process != 0 || m.Processes != 0 || m.Thresholds != nil {
		t.Errorf("generator %+v, process %d of %d", g, m.Process, m.Processes)
	}
	if !reflect.DeepEqual(m.Server, one.Server) || len(m.Faults) != 1 || !m.Began.Equal(one.Began) || !m.Ended.Equal(one.Ended.Add(time.Minute)) {
		t.Errorf("server %+v, faults %+v, %v-%v", m.Server, m.Faults, m.Began, m.Ended)
	}
	if all[0].Stages[1].Streams[0].Arrivals != want.Arrivals || all[0].Stages[1].Streams[0].Decisions["GRANTED"] != want.Decisions["GRANTED"] || all[0].Usage[0].Answered != 2000 {
		t.Error("it changed its parts")
	}
	var text bytes.Buffer
	if err := m.Write(&text); err != nil {
		t.Fatal(err)
	}
	if _, err := report.Read(&text); err != nil {
		t.Errorf("it is no good report: %v", err)
	}
	if _, err := report.Merge([]*report.Report{m, all[0]}); !errors.Is(err, report.ErrParts) {
		t.Errorf("merged twice: %v", err)
	}
}

// TestMergeJudgesTheWhole: half of the load was late, which one part does not show.
func TestMergeJudgesTheWhole(t *testing.T) {
	t.Parallel()
	all := parts(2)
	all[1].Stages[1].Streams[0].InTime /= 2
	m, err := report.Merge(all)
	if err != nil || m.Stages[1].KeptUp || !m.Stages[0].KeptUp {
		t.Errorf("%v: %+v", err, m)
	}
}

// TestMergeIntervals: seconds of the run are put together, though clocks tick apart
// and one process was held up.
func TestMergeIntervals(t *testing.T) {
	t.Parallel()
	all := parts(2)
	at := func(ms, answered int64, offered float64, p99 time.Duration) report.Interval {
		return report.Interval{
			At: time.Duration(ms) * time.Millisecond, Offered: offered, Arrivals: answered, Answered: answered, Waiting: 1, IntendedP99: p99,
			Decisions: map[string]int64{"GRANTED": answered},
		}
	}
	all[0].Intervals = []report.Interval{at(1003, 10, 100, 5), at(2001, 20, 100, 9), at(3002, 30, 100, 1)}
	all[1].Intervals = []report.Interval{at(400, 1, 50, 7), at(990, 2, 50, 3), at(3200, 4, 50, 8), at(3998, 8, 50, 2)}
	all[0].Usage = []report.Usage{{At: 1003 * time.Millisecond, Answered: 10}, {At: 3002 * time.Millisecond, Answered: 60}}
	m, err := report.Merge(all)
	if err != nil {
		t.Fatal(err)
	}
	type second struct {
		at               time.Duration
		answered, waits  int64
		offered          float64
		p99              time.Duration
		granted, arrived int64
	}
	var got []second
	for _, x := range m.Intervals {
		got = append(got, second{x.At / time.Second, x.Answered, x.Waiting, x.Offered, x.IntendedP99, x.Decisions["GRANTED"], x.Arrivals})
	}
	want := []second{{1, 13, 3, 150, 7, 13, 13}, {2, 20, 1, 100, 9, 20, 20}, {3, 34, 2, 150, 8, 34, 34}, {4, 8, 1, 50, 2, 8, 8}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
	if m.Usage[0].Answered != 13 || m.Usage[1].Answered != 67 {
		t.Errorf("answers at looks at the server: %+v", m.Usage)
	}
}

func TestMergeViolations(t *testing.T) {
	t.Parallel()
	all := parts(2)
	for i := range 2 * 70 {
		p := all[i%2]
		p.Violations += 10
		p.ViolationsFirst = append(p.ViolationsFirst, report.Violation{At: time.Duration(i), Rule: "one winner"})
	}
	all[1].Interrupted = true
	m, err := report.Merge(all)
	if err != nil {
		t.Fatal(err)
	}
	v := m.ViolationsFirst
	if m.Violations != 1400 || len(v) != report.ViolationsKept || v[0].At != 0 || v[99].At != 99 || !m.Interrupted {
		t.Errorf("%d violations, %d told, up to %v", m.Violations, len(v), v[len(v)-1])
	}
}

// TestMergeInterrupted: not all reached the last stage.
func TestMergeInterrupted(t *testing.T) {
	t.Parallel()
	all := parts(2)
	all[0].Stages = all[0].Stages[:1]
	m, err := report.Merge(all)
	if err != nil || len(m.Stages) != 2 || m.Stages[1].Offered() != 2000 || m.Stages[1].Costs.ServerCPU != 0 {
		t.Errorf("%v: %+v", err, m)
	}
}

func TestMergeRefuses(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		spoil func(all []*report.Report) []*report.Report
		want  string
	}{
		"one":              {func(all []*report.Report) []*report.Report { return all[:1] }, "got 1 reports"},
		"one is missing":   {func(all []*report.Report) []*report.Report { return all[:2] }, "process 0 of 3"},
		"too many":         {func([]*report.Report) []*report.Report { return parts(33) }, "2-32"},
		"twice":            {func(all []*report.Report) []*report.Report { all[2].Process = 1; return all }, "two reports are from process 1"},
		"whole":            {func(all []*report.Report) []*report.Report { all[0].Processes = 0; return all }, "already merged"},
		"another run":      {func(all []*report.Report) []*report.Report { all[1].RunID = "00000000"; return all }, `"abcdefgh" and "00000000"`},
		"another seed":     {func(all []*report.Report) []*report.Report { all[1].Seed = 8; return all }, "seeds are 7 and 8"},
		"another scenario": {func(all []*report.Report) []*report.Report { all[1].Scenario.Stages[1].Rate++; return all }, "different scenarios"},
		"another form":     {func(all []*report.Report) []*report.Report { all[1].Version++; return all }, "versions 1 and 2"},
		"another program":  {func(all []*report.Report) []*report.Report { all[1].Generator.Commit = "f00d"; return all }, "c0ffee"},
		"a ramp": {func(all []*report.Report) []*report.Report {
			for _, r := range all {
				r.Scenario.Stages = reporttest.Sample().Scenario.Stages
			}
			return all
		}, "a ramp"},
		"a knee": {func(all []*report.Report) []*report.Report { all[2].Knee = &report.Knee{}; return all }, "a ramp"},
		"apart": {func(all []*report.Report) []*report.Report {
			all[2].Began = all[2].Began.Add(time.Second)
			return all
		}, "process 2 started 1.02s apart"},
	} {
		if m, err := report.Merge(tt.spoil(parts(3))); m != nil || !errors.Is(err, report.ErrParts) || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
