package run_test

import (
	"context"
	"errors"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"go.uber.org/goleak"

	"github.com/warifu/warifu/loadtest/drive"
	"github.com/warifu/warifu/loadtest/fake"
	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/run"
	"github.com/warifu/warifu/loadtest/scenario"
	"github.com/warifu/warifu/loadtest/scrape"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// loadTestLabels marks a consumer as safe for load tests.
var loadTestLabels = []string{run.Label}

func parseScenario(t *testing.T, text string) *scenario.Scenario {
	t.Helper()
	s, err := scenario.Read(strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// fixture holds the synctest bubble's T and the configuration of a run.
type fixture struct {
	*testing.T
	config *run.Config
}

// withFakeServer calls do in virtual time, with a run configured for the scenario text.
func withFakeServer(t *testing.T, server *fake.Server, text string, do func(b *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		transport, stop := server.Start()
		s := parseScenario(t, text)
		targets := map[string]*drive.Target{}
		for i := range s.Streams {
			target, err := drive.NewTarget(drive.TargetConfig{URL: fake.URL, Key: "key", Transport: transport, Timeout: 2 * time.Second})
			if err != nil {
				t.Fatal(err)
			}
			targets[s.Streams[i].Tenant] = target
			defer target.Close() //nolint:errcheck // as after every run
		}
		do(&fixture{t, &run.Config{
			Scenario: s, Targets: targets, URL: fake.URL, Seed: 5, RunID: "00000000", Processes: 1, Clock: time.Now,
			Generator: report.Generator{IdleRate: 1},
		}})
		for _, target := range targets {
			if err := target.Close(); err != nil {
				t.Error(err)
			}
		}
		stop()
	})
}

func executeRun(t *testing.T, ctx context.Context, c *run.Config) (*report.Report, error) { //nolint:revive // as t first
	t.Helper()
	r, err := run.New(*c)
	if err != nil {
		t.Fatal(err)
	}
	return r.Do(ctx)
}

const steadyScenario = "name: t\nstreams: [{name: s, call: batch, arrivals: even}]\nstages: [{name: a, for: 3s, rate: 40}]\n"

func TestNewRejectsInvalidConfigs(t *testing.T) {
	t.Parallel()
	withFakeServer(t, &fake.Server{}, steadyScenario, func(b *fixture) {
		t, good := b.T, b.config
		if _, err := run.New(*good); err != nil {
			t.Fatal(err)
		}
		for name, tt := range map[string]struct {
			spoil func(c *run.Config)
			want  string
		}{
			"no scenario":                {func(c *run.Config) { c.Scenario = nil }, "needs a scenario"},
			"no clock":                   {func(c *run.Config) { c.Clock = nil }, "a clock"},
			"run ID":                     {func(c *run.Config) { c.RunID = "1" }, "8-character run ID"},
			"process index out of range": {func(c *run.Config) { c.Process = 1 }, "process index"},
			"tenant without a key": {func(c *run.Config) {
				c.Scenario = parseScenario(t, strings.Replace(steadyScenario, "name: s,", "name: s, tenant: acme,", 1))
			}, `no API key for tenant "acme" of stream "s"`},
			"ramp with two processes": {func(c *run.Config) {
				c.Processes, c.Scenario = 2, parseScenario(t, strings.Replace(steadyScenario, "rate: 40", "ramp: {from: 1, to: 2, steps: 2}", 1))
			}, "a ramp cannot be split"},
			"faults without a lab": {func(c *run.Config) {
				c.Scenario = parseScenario(t, steadyScenario+"lab: {}\nfaults: [{kind: kill_replica, at: 1s, for: 1s}]\n")
			}, "needs a lab section"},
		} {
			c := *good
			tt.spoil(&c)
			if _, err := run.New(c); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("%s: error = %v, want %q", name, err, tt.want)
			}
		}
	})
}

// The consumer must have the load test label, and must retain events for as long as the
// scenario can repeat them.
func TestRunRefusesAnUnsuitableConsumerBeforeItStarts(t *testing.T) {
	t.Parallel()
	const uniformKeys = "name: t\nstreams: [{name: s, keys: uniform, space: 5}]\nstages: [{name: a, for: 3s, rate: 100}]\n"
	const lateDuplicates = "name: t\nstreams: [{name: s, duplicates: {share: 0.5, lag: 1h}}]\nstages: [{name: a, for: 3s, rate: 100}]\n"
	for name, tt := range map[string]struct {
		server *fake.Server
		text   string
		force  bool
		is     error
		want   string
	}{
		"good":          {server: &fake.Server{Labels: loadTestLabels}, text: steadyScenario},
		"no label":      {server: &fake.Server{}, text: steadyScenario, is: run.ErrNotForLoadTests, want: `consumer "loadtest" does not have the label`},
		"another label": {server: &fake.Server{Labels: []string{"blue"}}, text: steadyScenario, is: run.ErrNotForLoadTests},
		"forced":        {server: &fake.Server{}, text: steadyScenario, force: true},
		"bad key":       {server: &fake.Server{Key: "another"}, text: steadyScenario, want: "the API key is missing"},
		"retention shorter than the run, with repeated keys": {server: &fake.Server{Labels: loadTestLabels, Retention: 20 * time.Second}, text: uniformKeys, is: run.ErrForgets, want: "retains events for 20s"},
		"retention too short for the duplicate lag":          {server: &fake.Server{Labels: loadTestLabels, Retention: time.Hour}, text: lateDuplicates, is: run.ErrForgets},
		"short retention without repeats":                    {server: &fake.Server{Labels: loadTestLabels, Retention: 20 * time.Second}, text: steadyScenario},
	} {
		withFakeServer(t, tt.server, tt.text, func(b *fixture) {
			t, c := b.T, b.config
			c.Force = tt.force
			rep, err := executeRun(t, t.Context(), c)
			if tt.is == nil && tt.want == "" {
				if err != nil || rep.Stages[0].Streams[0].Answered == 0 {
					t.Errorf("%s: error %v, want a run with answered claims", name, err)
				}
				return
			}
			if err == nil || rep != nil || !strings.Contains(err.Error(), tt.want) || tt.is != nil && !errors.Is(err, tt.is) || !strings.Contains(err.Error(), `stream "s"`) {
				t.Errorf("%s: error = %v, want no report and an error (%v) with %q that names the stream", name, err, tt.is, tt.want)
			}
		})
	}
}

func TestRunFailsBeforeItStartsIfTheServerIsUnreachable(t *testing.T) {
	t.Parallel()
	target, err := drive.NewTarget(drive.TargetConfig{URL: "http://127.0.0.1:1", Key: "k", Timeout: 200 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	defer target.Close() //nolint:errcheck // it never connects
	rep, err := executeRun(t, t.Context(), &run.Config{
		Scenario: parseScenario(t, steadyScenario), Targets: map[string]*drive.Target{"": target}, URL: "x", RunID: "00000000", Processes: 1, Clock: time.Now,
	})
	if err == nil || rep != nil || !strings.Contains(err.Error(), `stream "s": get the policy of consumer "loadtest"`) {
		t.Errorf("error = %v, want no report and a failure to get the policy", err)
	}
}

// The knee is the highest rate that the server sustains, here 100 claims a second. Later
// stages run at half and at twice that rate.
func TestRampFindsTheKneeAndLaterStagesScaleFromIt(t *testing.T) {
	t.Parallel()
	const text = `name: t
streams: [{name: s, call: batch, arrivals: even, work: claim, batch_max: 5}]
stages:
  - {name: warm, for: 2s, rate: 5, warm_up: true}
  - {name: ramp, for: 4s, ramp: {from: 10, to: 1280, steps: 8, refine: 3}}
  - {name: half, for: 4s, of_knee: 0.5}
  - {name: twice, for: 4s, of_knee: 2}
knee: {p99: 500ms}
thresholds:
  - "half: achieved >= 98%"
  - "twice: achieved >= 98%"
  - "half: intended_p99 < 100ms"
  - "violations == 0"
`
	withFakeServer(t, &fake.Server{Labels: loadTestLabels, Gap: 10 * time.Millisecond}, text, func(b *fixture) {
		t, c := b.T, b.config
		rep, err := executeRun(t, t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		k := rep.Knee
		if k == nil || k.Rate < 85 || k.Rate > 105 || k.Broke < 90 || k.Broke > 150 || k.Why == "" {
			t.Fatalf("knee = %+v, want about 100/s, with a failing rate and a reason", k)
		}
		half, twice := &rep.Stages[len(rep.Stages)-2], &rep.Stages[len(rep.Stages)-1]
		if math.Abs(half.Offered()-k.Rate/2) > 1e-6 || math.Abs(twice.Offered()-2*k.Rate) > 1e-6 || !half.KeptUp || twice.KeptUp {
			t.Errorf("half: offered %v, kept up %v; twice: offered %v, kept up %v; want only half to keep up", half.Offered(), half.KeptUp, twice.Offered(), twice.KeptUp)
		}
		if a := twice.Achieved(); a < 90 || a > 103 {
			t.Errorf("at twice the knee, achieved %v/s, want about 100", a)
		}
		if all := twice.All(); all.Intended.Quantile(0.9) < 3*all.Service.Quantile(0.9) {
			t.Errorf("at twice the knee, intended p90 = %v, want at least 3 times the service p90 of %v", all.Intended.Quantile(0.9), all.Service.Quantile(0.9))
		}
		held := []bool{true, false, true, true}
		for i, h := range rep.Thresholds {
			if h.Held != held[i] || h.Why != "" {
				t.Errorf("%s: held = %v (value %v, reason %q), want %v", h.Text, h.Held, h.Value, h.Why, held[i])
			}
		}
		total := rep.Scenario.SlowestPass()
		if took := rep.Ended.Sub(rep.Began); took > total+5*time.Second || rep.Interrupted {
			t.Errorf("the run took %v, want an uninterrupted run within about %v", took, total)
		}
		for i := range rep.Stages {
			s := &rep.Stages[i]
			if s.WarmUp != (s.Name == "warm") || s.Seconds < 1.9 || s.Seconds > 4.1 || (s.Step > 0) != (s.Name == "ramp") {
				t.Errorf("stage %d: %s, step %d, %v s; want the scenario's warm-up flag, steps and length", i, s.Name, s.Step, s.Seconds)
			}
		}
	})
}

// The ramp has three steps. The server stalls once during the second, which then runs again and
// keeps up. Knee.Broke is the rate at which the ramp gave up, or 0.
func TestRampRetriesAStepThatFailedOnce(t *testing.T) {
	t.Parallel()
	const text = "name: t\nstreams: [{name: s, call: batch, work: claim}]\nstages: [{name: r, for: 2s, ramp: {from: 10, to: 40, steps: 3, refine: 0}}]\nknee: {p99: 200ms}\n"
	var once sync.Once
	var first time.Time
	server := &fake.Server{Labels: loadTestLabels}
	server.Before = func(context.Context, string) error {
		if first.IsZero() { // no race: there is one sender
			first = time.Now()
		}
		if time.Since(first) > 2500*time.Millisecond {
			once.Do(func() { time.Sleep(time.Second) })
		}
		return nil
	}
	withFakeServer(t, server, strings.Replace(text, "call: batch,", "call: batch, senders: 1,", 1), func(b *fixture) {
		t, c := b.T, b.config
		rep, err := executeRun(t, t.Context(), c)
		if err != nil || rep.Knee == nil || rep.Knee.Broke != 0 || rep.Knee.Rate < 30 || len(rep.Stages) != 4 || rep.Stages[1].KeptUp || !rep.Stages[2].KeptUp {
			t.Errorf("error %v, knee %+v, %d stages; want an unreached knee and 4 stages, the second failed", err, rep.Knee, len(rep.Stages))
		}
	})
}

func TestStageRelativeToTheKneeFailsIfNoStepKeptUp(t *testing.T) {
	t.Parallel()
	const text = "name: t\nstreams: [{name: s, call: batch, work: claim}]\nstages: [{name: r, for: 1s, ramp: {from: 100, to: 200, steps: 2}}, {name: k, for: 1s, of_knee: 1}]\n"
	withFakeServer(t, &fake.Server{Labels: loadTestLabels, Gap: 100 * time.Millisecond}, text, func(b *fixture) {
		t, c := b.T, b.config
		rep, err := executeRun(t, t.Context(), c)
		if err == nil || !strings.Contains(err.Error(), `stage "k": of_knee 1 needs a knee`) || rep == nil || rep.Knee == nil || rep.Knee.Rate != 0 {
			t.Errorf("error %v, report %+v; want an of_knee error and a report with a knee of 0", err, rep)
		}
	})
}

// A stream with its own rate is outside that split. Progress is reported every second.
func TestStageRateIsSplitByShareAndByProcess(t *testing.T) {
	t.Parallel()
	const text = `name: t
streams:
  - {name: one, call: batch, arrivals: even, share: 1}
  - {name: three, call: batch, arrivals: even, share: 3}
  - {name: own, call: batch, arrivals: even, rate: 50}
  - {name: later, call: batch, arrivals: even, share: 4, stages: [b]}
stages: [{name: a, for: 4s, rate: 100}, {name: b, for: 4s, rate: 100}]
`
	withFakeServer(t, &fake.Server{Labels: loadTestLabels}, text, func(b *fixture) {
		t, c := b.T, b.config
		c.Processes, c.Process = 2, 1 // this process sends half of the load
		var seen []run.Progress
		c.Observe = func(p run.Progress) { seen = append(seen, p) }
		rep, err := executeRun(t, t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		// The shares are 1:3 in stage a and 1:3:4 in stage b, of this process's 50/s. Stream "own"
		// sends half of its own 50/s.
		for i, want := range [][]float64{{12.5, 37.5, 25, 0}, {6.25, 18.75, 25, 25}} {
			for j, rate := range want {
				s := &rep.Stages[i].Streams[j]
				if s.Offered != rate || math.Abs(float64(s.Arrivals)-4*rate) > 1 || s.Name != rep.Scenario.Streams[j].Name {
					t.Errorf("stage %d, %s: %v offered, %d arrivals, want %v/s", i, s.Name, s.Offered, s.Arrivals, rate)
				}
			}
		}
		if len(seen) < 7 || len(rep.Intervals) != len(seen) || seen[0].Stage != "a" || seen[len(seen)-1].Stage != "b" || seen[0].Interval.Offered != 75 || seen[0].Interval.Arrivals < 70 || seen[0].Left != 3*time.Second {
			t.Errorf("%d progress reports, %d intervals, the first %+v; want one per second, starting with stage a at 75/s and 3s left", len(seen), len(rep.Intervals), seen[0])
		}
	})
}

func TestInterruptedRunStopsPromptlyWithAPartialReport(t *testing.T) {
	t.Parallel()
	const text = "name: t\nstreams: [{name: s, call: do, handler_time: 1h}]\nstages: [{name: a, for: 5h, rate: 10}, {name: b, for: 1h, rate: 10}]\nthresholds: ['errors < 1%', 'b: errors < 1%']\n"
	withFakeServer(t, &fake.Server{Labels: loadTestLabels}, text, func(b *fixture) {
		t, c := b.T, b.config
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(10*time.Second, cancel)
		start := time.Now()
		rep, err := executeRun(t, ctx, c)
		if err != nil || rep == nil || !rep.Interrupted || len(rep.Stages) != 1 || rep.Stages[0].Streams[0].Answered < 50 {
			t.Fatalf("error %v, report %+v; want an interrupted report of the first stage", err, rep)
		}
		if s := rep.Stages[0].Seconds; s < 9.9 || s > 10.1 { // the time to drain does not count
			t.Errorf("the stage lasted %v s, want 10", s)
		}
		if took := time.Since(start); took > 20*time.Second {
			t.Errorf("the run returned after %v, want at most 20s", took)
		}
		if len(rep.Thresholds) != 2 || !rep.Thresholds[0].Held || rep.Thresholds[1].Held || rep.Thresholds[1].Why == "" {
			t.Errorf("thresholds = %+v, want the first held, and that of stage b missed with a reason", rep.Thresholds)
		}
	})
}

// The run sends 40 claims a second, and every fourth fails. All thresholds hold but the last two.
func TestEveryThresholdMetricIsEvaluated(t *testing.T) {
	t.Parallel()
	const text = steadyScenario + `thresholds:
  - "achieved > 65%"
  - "errors > 24%"
  - "unstarted == 0"
  - "unprotected == 0"
  - "rate > 28"
  - "rate < 32"
  - "intended_p50 < 30ms"
  - "intended_p90 < 30ms"
  - "intended_p99 > 1ms"
  - "intended_p999 > 1ms"
  - "service_p50 > 4ms"
  - "service_p99 < 20ms"
  - "server_cpu_us > 1"
  - "generator_cpu_us > 1"
  - "violations == 0"
  - "errors < 20%"
  - "a/s: achieved > 80%"
`
	calls := 0
	server := &fake.Server{Labels: loadTestLabels, Gap: 5 * time.Millisecond, Before: func(_ context.Context, method string) error {
		if method == "BatchClaim" {
			if calls++; calls%4 == 0 { // one sender
				return connect.NewError(connect.CodeInternal, "no")
			}
		}
		return nil
	}}
	withFakeServer(t, server, strings.Replace(text, "call: batch", "call: batch, senders: 1, batch_max: 1", 1), func(b *fixture) {
		t, c := b.T, b.config
		var cpu atomic.Int64 // the run's sampler also reads it
		c.CPU = func() (float64, error) { return float64(cpu.Add(1)), nil }
		c.Scrape = func(context.Context) (*scrape.Sample, error) {
			return &scrape.Sample{CPU: float64(cpu.Load()), Started: 1, Version: "v7"}, nil
		}
		rep, err := executeRun(t, t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		for i, h := range rep.Thresholds {
			if h.Held != (i < len(rep.Thresholds)-2) || h.Why != "" {
				t.Errorf("%s: held = %v (value %v, reason %q), want all but the last two to hold", h.Text, h.Held, h.Value, h.Why)
			}
		}
		if rep.Server.Version != "v7" || len(rep.Usage) < 2 || rep.Generator.IdleRate != 1 {
			t.Errorf("server %+v, %d usage samples, idle rate %v; want v7, at least 2 and 1", rep.Server, len(rep.Usage), rep.Generator.IdleRate)
		}
	})
}

// The cost is unknown if the server restarted during the stage or cannot be scraped.
func TestServerCostIsTheDifferenceBetweenScrapes(t *testing.T) {
	t.Parallel()
	const text = steadyScenario + "thresholds: ['server_cpu_us < 1000000']\n"
	for name, tt := range map[string]struct {
		scrape func(n float64) (*scrape.Sample, error)
		known  bool
	}{
		"counters increase": {func(n float64) (*scrape.Sample, error) {
			return &scrape.Sample{CPU: 100 + n, RPCs: 10 * n, Started: 1}, nil
		}, true},
		"restarted": {func(n float64) (*scrape.Sample, error) {
			return &scrape.Sample{CPU: n, RPCs: 10 * n, Started: 1 + n}, nil
		}, false},
		"scrape fails": {func(float64) (*scrape.Sample, error) { return nil, errors.New("gone") }, false},
	} {
		withFakeServer(t, &fake.Server{Labels: loadTestLabels}, text, func(b *fixture) {
			t, c := b.T, b.config
			var mu sync.Mutex
			n := 0.0
			c.Scrape = func(context.Context) (*scrape.Sample, error) {
				mu.Lock()
				defer mu.Unlock()
				n++
				return tt.scrape(n)
			}
			rep, err := executeRun(t, t.Context(), c)
			if err != nil {
				t.Fatal(err)
			}
			costs, h := rep.Stages[0].Costs, rep.Thresholds[0]
			if tt.known != (costs.ServerCPU > 0) || costs.RPCs != 10*costs.ServerCPU || costs.ServerCPU > n {
				t.Errorf("%s: costs = %+v after %v scrapes, want known = %v", name, costs, n, tt.known)
			}
			if h.Held != tt.known || (h.Why == "") != tt.known {
				t.Errorf("%s: threshold = %+v, want held = %v, or else a reason", name, h, tt.known)
			}
		})
	}
}

// The fake server grants events twice.
func TestViolationsAreCountedAndTheFirst100Kept(t *testing.T) {
	t.Parallel()
	const text = "name: t\nstreams: [{name: s, call: batch, work: claim, duplicates: {share: 0.8}}]\nstages: [{name: a, for: 3s, rate: 300}]\nthresholds: ['violations == 0']\n"
	withFakeServer(t, &fake.Server{Labels: loadTestLabels, Twice: true}, text, func(b *fixture) {
		t, c := b.T, b.config
		rep, err := executeRun(t, t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		if rep.Violations < 200 || len(rep.ViolationsFirst) != 100 || rep.Thresholds[0].Held || rep.Thresholds[0].Value != float64(rep.Violations) {
			t.Errorf("%d violations, %d kept, thresholds %+v; want at least 200, 100, and a missed threshold", rep.Violations, len(rep.ViolationsFirst), rep.Thresholds)
		}
	})
}

// The server restarts during stage b. Dividing stage a's CPU time by the claims of both
// stages would halve the cost.
func TestRestartInOneStageMakesTheWholeRunsCostUnknown(t *testing.T) {
	t.Parallel()
	text := strings.Replace(steadyScenario, "rate: 40}", "rate: 40}, {name: b, for: 3s, rate: 40}", 1) + "thresholds: ['server_cpu_us < 1000000', 'a: server_cpu_us < 1000000']\n"
	withFakeServer(t, &fake.Server{Labels: loadTestLabels}, text, func(b *fixture) {
		t, c := b.T, b.config
		start := time.Now()
		c.Scrape = func(context.Context) (*scrape.Sample, error) {
			s := scrape.Sample{CPU: time.Since(start).Seconds(), Started: 1}
			if time.Since(start) > 5*time.Second {
				s.Started = 2
			}
			return &s, nil
		}
		rep, err := executeRun(t, t.Context(), c)
		if err != nil || rep.Thresholds[0].Held || rep.Thresholds[0].Why == "" || !rep.Thresholds[1].Held {
			t.Errorf("error %v, thresholds %+v; want the run's to be unknown and stage a's to hold", err, rep.Thresholds)
		}
	})
}
