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

// processReports returns the reports of n generator processes that each ran the sample
// without its ramp. Only process 0 observes the server.
func processReports(n int) []*report.Report {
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

// Counts, histograms and the generator's costs add up. The server's figures come from
// process 0, and time spans cover all processes.
func TestMergeCombinesTheReportsOfAllProcesses(t *testing.T) {
	t.Parallel()
	all := processReports(3)
	all[1].Stages[1].Streams[0].Intended.Record(3 * time.Second)
	all[2].Stages[1].Streams[0].Errors = map[string]int64{"unavailable": 7}
	all[2].Generator.IdleRate = 1000
	all[2].Ended = all[2].Ended.Add(time.Minute)
	all[1].Stages[1].From, all[1].Stages[1].Seconds = 4*time.Second, 11
	merged, err := report.Merge([]*report.Report{all[2], all[0], all[1]})
	if err != nil {
		t.Fatal(err)
	}
	one := reporttest.Sample()
	stage, single := &merged.Stages[1], &one.Stages[1]
	tally, want := stage.Streams[0].Tally, single.Streams[0].Tally
	if tally.Arrivals != 3*want.Arrivals || tally.InTime != 3*want.InTime || tally.Decisions["GRANTED"] != 3*want.Decisions["GRANTED"] || tally.Errors["unavailable"] != 7 {
		t.Errorf("tally = %+v, want three times %+v and 7 errors", tally, want)
	}
	if n := stage.Streams[0].Intended.Count(); n != 3*single.Streams[0].Intended.Count()+1 || stage.Streams[0].Intended.Max().Round(time.Second) != 3*time.Second {
		t.Errorf("%d latency samples with maximum %v, want those of all processes, up to 3s", n, stage.Streams[0].Intended.Max())
	}
	if stage.Offered() != 6000 || stage.Seconds != 11 || stage.From != 4*time.Second {
		t.Errorf("offered %v/s for %v s from %v, want 6000/s for 11 s from 4s", stage.Offered(), stage.Seconds, stage.From)
	}
	if c := stage.Costs; c.GeneratorCPU < 2.9*single.Costs.GeneratorCPU || c.GeneratorCPU > 3.1*single.Costs.GeneratorCPU || c.ServerCPU != single.Costs.ServerCPU || c.RPCs != single.Costs.RPCs {
		t.Errorf("costs = %+v, want %+v with three times the generator CPU", c, single.Costs)
	}
	if g := merged.Generator; g.Processes != 3 || g.IdleRate != 1000 || merged.Process != 0 || merged.Processes != 0 || merged.Thresholds != nil {
		t.Errorf("generator %+v, process %d of %d; want 3 processes, the lowest idle rate, and no index or thresholds", g, merged.Process, merged.Processes)
	}
	if !reflect.DeepEqual(merged.Server, one.Server) || len(merged.Faults) != 1 || !merged.Began.Equal(one.Began) || !merged.Ended.Equal(one.Ended.Add(time.Minute)) {
		t.Errorf("server %+v, faults %+v, time %v-%v; want process 0's server and fault, and the whole time span", merged.Server, merged.Faults, merged.Began, merged.Ended)
	}
	if all[0].Stages[1].Streams[0].Arrivals != want.Arrivals || all[0].Stages[1].Streams[0].Decisions["GRANTED"] != want.Decisions["GRANTED"] || all[0].Usage[0].Answered != 2000 {
		t.Error("Merge modified its inputs")
	}
	var text bytes.Buffer
	if err := merged.Write(&text); err != nil {
		t.Fatal(err)
	}
	if _, err := report.Read(&text); err != nil {
		t.Errorf("Read rejects the merged report: %v", err)
	}
	if _, err := report.Merge([]*report.Report{merged, all[0]}); !errors.Is(err, report.ErrParts) {
		t.Errorf("merging a merged report: %v, want ErrParts", err)
	}
}

// Half of one process's responses are late, and the other's are all in time.
func TestMergeRecomputesWhetherEachStageKeptUp(t *testing.T) {
	t.Parallel()
	all := processReports(2)
	all[1].Stages[1].Streams[0].InTime /= 2
	m, err := report.Merge(all)
	if err != nil || m.Stages[1].KeptUp || !m.Stages[0].KeptUp {
		t.Errorf("error %v, report %+v; want only the first stage to have kept up", err, m)
	}
}

// The processes' intervals end at different times, and process 1 skips a second. Each interval
// joins the nearest whole second, but at least the first. Counts add up, each process's offered
// rate counts once, and the highest p99 wins.
func TestMergeAlignsIntervalsToWholeSeconds(t *testing.T) {
	t.Parallel()
	all := processReports(2)
	interval := func(ms, answered int64, offered float64, p99 time.Duration) report.Interval {
		return report.Interval{
			At: time.Duration(ms) * time.Millisecond, Offered: offered, Arrivals: answered, Answered: answered, Waiting: 1, IntendedP99: p99,
			Decisions: map[string]int64{"GRANTED": answered},
		}
	}
	all[0].Intervals = []report.Interval{interval(1003, 10, 100, 5), interval(2001, 20, 100, 9), interval(3002, 30, 100, 1)}
	all[1].Intervals = []report.Interval{interval(400, 1, 50, 7), interval(990, 2, 50, 3), interval(3200, 4, 50, 8), interval(3998, 8, 50, 2)}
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
	// Second 1 merges the intervals that end at 1003, 400 and 990 ms: 10 + 1 + 2 answers.
	want := []second{{1, 13, 3, 150, 7, 13, 13}, {2, 20, 1, 100, 9, 20, 20}, {3, 34, 2, 150, 8, 34, 34}, {4, 8, 1, 50, 2, 8, 8}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
	// Usage samples have running totals: 13 after one second, and 13 + 20 + 34 after three.
	if m.Usage[0].Answered != 13 || m.Usage[1].Answered != 67 {
		t.Errorf("usage samples = %+v, want 13 and 67 answers from both processes", m.Usage)
	}
}

func TestMergeCountsAllViolationsAndKeepsTheEarliest(t *testing.T) {
	t.Parallel()
	all := processReports(2)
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
		t.Errorf("%d violations, %d kept, the last %v; want 1400, the earliest 100, and an interrupted run", m.Violations, len(v), v[len(v)-1])
	}
}

func TestMergeKeepsAStageThatOnlySomeProcessesReached(t *testing.T) {
	t.Parallel()
	all := processReports(2)
	all[0].Stages = all[0].Stages[:1]
	m, err := report.Merge(all)
	if err != nil || len(m.Stages) != 2 || m.Stages[1].Offered() != 2000 || m.Stages[1].Costs.ServerCPU != 0 {
		t.Errorf("error %v, report %+v; want a second stage with one process's load and no server costs", err, m)
	}
}

func TestMergeRejectsReportsThatAreNotOneCompleteRun(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		spoil func(all []*report.Report) []*report.Report
		want  string
	}{
		"only one report":        {func(all []*report.Report) []*report.Report { return all[:1] }, "got 1 reports"},
		"one is missing":         {func(all []*report.Report) []*report.Report { return all[:2] }, "process 0 of 3"},
		"too many":               {func([]*report.Report) []*report.Report { return processReports(33) }, "2-32"},
		"duplicate process":      {func(all []*report.Report) []*report.Report { all[2].Process = 1; return all }, "two reports are from process 1"},
		"already merged":         {func(all []*report.Report) []*report.Report { all[0].Processes = 0; return all }, "already merged"},
		"another run":            {func(all []*report.Report) []*report.Report { all[1].RunID = "00000000"; return all }, `"abcdefgh" and "00000000"`},
		"another seed":           {func(all []*report.Report) []*report.Report { all[1].Seed = 8; return all }, "seeds are 7 and 8"},
		"another scenario":       {func(all []*report.Report) []*report.Report { all[1].Scenario.Stages[1].Rate++; return all }, "different scenarios"},
		"another format version": {func(all []*report.Report) []*report.Report { all[1].Version++; return all }, "versions 1 and 2"},
		"another commit":         {func(all []*report.Report) []*report.Report { all[1].Generator.Commit = "f00d"; return all }, "c0ffee"},
		"a ramp": {func(all []*report.Report) []*report.Report {
			for _, r := range all {
				r.Scenario.Stages = reporttest.Sample().Scenario.Stages
			}
			return all
		}, "a ramp"},
		"a knee": {func(all []*report.Report) []*report.Report { all[2].Knee = &report.Knee{}; return all }, "a ramp"},
		"different start times": {func(all []*report.Report) []*report.Report {
			all[2].Began = all[2].Began.Add(time.Second)
			return all
		}, "process 2 started 1.02s apart"},
	} {
		if m, err := report.Merge(tt.spoil(processReports(3))); m != nil || !errors.Is(err, report.ErrParts) || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: error = %v, want ErrParts containing %q", name, err, tt.want)
		}
	}
}
