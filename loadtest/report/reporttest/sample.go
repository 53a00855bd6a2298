// Package reporttest provides a sample load test report for tests.
package reporttest

import (
	"strings"
	"time"

	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scenario"
)

const scenarioYAML = `name: sample
description: Two rates and a ramp.
lab: {store: embedded}
streams:
  - {name: orders, duplicates: {share: 0.2, lag: 2s}}
  - {name: batches, call: batch, linger: 20ms}
stages:
  - {name: warm-up, for: 5s, rate: 500, warm_up: true}
  - {name: steady, for: 10s, rate: 2000}
  - {name: ramp, for: 10s, ramp: {from: 3000, to: 6000, steps: 2, refine: 0}}
faults:
  - {kind: kill_replica, at: 8s, for: 1s}
thresholds: ["violations == 0", "steady: intended_p99 < 500ms", "server_cpu_us < 50"]
`

// Sample returns the report of a passing run: a warm-up, a stage at 2,000 claims/s, and a ramp in
// which the server keeps up with 3,000 but not with 6,000.
func Sample() *report.Report {
	s, err := scenario.Read(strings.NewReader(scenarioYAML))
	if err != nil {
		panic(err)
	}
	rest := 0.01
	began := time.Date(2026, 12, 1, 1, 2, 3, 0, time.UTC)
	r := &report.Report{
		Version: report.Version, Scenario: *s, RunID: "abcdefgh", Seed: 7, Began: began, Ended: began.Add(40 * time.Second),
		Generator: report.Generator{Version: "v1", Commit: "c0ffee", Go: "go1.26", OS: "linux/amd64", Cores: 8, GOMAXPROCS: 4, Processes: 1, Loopback: true, IdleRate: 400_000},
		Server:    report.Server{URL: "http://127.0.0.1:1", Version: "v1", Store: "embedded", Metrics: "http://127.0.0.1:1/metrics", Cores: 4, Rest: &rest, Lab: true},
		Stages: []report.Stage{
			stage("warm-up", 0, 0, 5, 500, true), stage("steady", 0, 5, 10, 2000, true),
			stage("ramp", 1, 15, 10, 3000, true), stage("ramp", 2, 25, 10, 6000, false),
		},
		Knee: &report.Knee{Rate: 3000, Broke: 6000, Why: "70.0 % of arrivals were answered in time"},
	}
	r.Stages[0].WarmUp = true
	recovered := 2 * time.Second
	r.Faults = []report.Fault{{Fault: s.Faults[0], Began: 8 * time.Second, Ended: 9 * time.Second, Recovered: &recovered}}
	for i := range s.Thresholds {
		r.Thresholds = append(r.Thresholds, report.Threshold{Threshold: s.Thresholds[i], Value: s.Thresholds[i].Value / 2, Held: true})
	}
	r.Intervals, r.Usage = timeSeries(35)
	return r
}

// stage returns the results of one load stage. Latency from a claim's scheduled start (Intended) is
// 1 ms, or 10 ms for a tenth of the claims. Latency from its actual start (Service) is half of
// that. For speed, the histograms hold only 1% of the claims. Unless keptUp is set, only 70% of the
// claims are answered in time.
func stage(name string, step, from, duration int, rate float64, keptUp bool) report.Stage {
	n := int64(rate) * int64(duration)
	inTime := n
	if !keptUp {
		inTime = n * 7 / 10
	}
	s := report.Stream{
		Name: "orders", Offered: rate,
		Tally: report.Tally{
			Arrivals: n, Answered: n, InTime: inTime, Completed: n * 8 / 10, Replays: n * 2 / 10, InFlightMost: 40,
			Decisions: map[string]int64{"GRANTED": n * 8 / 10, "DUPLICATE": n * 2 / 10},
		},
	}
	for i := range n / 100 {
		took := time.Millisecond
		if i%10 == 0 {
			took = 10 * time.Millisecond
		}
		s.Intended.Record(took)
		s.Service.Record(took / 2)
		s.Late.Record(took / 100)
	}
	return report.Stage{
		Name: name, Step: step, From: time.Duration(from) * time.Second, Seconds: float64(duration), KeptUp: keptUp, Streams: []report.Stream{s},
		Costs: report.Costs{
			GeneratorCPU: 20e-6 * float64(n), ServerCPU: 25e-6 * float64(n), Trips: float64(n) / 10, Items: float64(n), TripSeconds: float64(n) / 1e4,
			RPCs: float64(n) / 5, NetworkIn: 300 * float64(n), NetworkOut: 200 * float64(n), Skipped: float64(n) * 0.8, Read: float64(n) * 0.2,
		},
	}
}

// timeSeries returns n one-second intervals and the matching server metrics.
func timeSeries(n int) (intervals []report.Interval, usage []report.Usage) {
	for i := 1; i <= n; i++ {
		at, x := time.Duration(i)*time.Second, int64(i)
		intervals = append(intervals, report.Interval{
			At: at, Offered: 2000, Arrivals: 2000, Answered: 2000 - x, Decisions: map[string]int64{"GRANTED": 1600 - x, "DUPLICATE": 400},
			IntendedP50: time.Millisecond, IntendedP99: 10 * time.Millisecond, ServiceP50: time.Millisecond / 2, ServiceP99: 5 * time.Millisecond,
		})
		usage = append(usage, report.Usage{
			At: at, CPU: float64(i) / 20, Memory: 1e8, Disk: 1e6 * float64(i), Records: 1600 * float64(i), FilterBytes: 1e5,
			RPCs: 400 * float64(i), Trips: 200 * float64(i), Answered: 2000 * x,
		})
	}
	return intervals, usage
}
