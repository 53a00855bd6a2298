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

var labelled = []string{run.Label}

func read(t *testing.T, text string) *scenario.Scenario {
	t.Helper()
	s, err := scenario.Read(strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// bubble is a test in virtual time, and the configuration of its run.
type bubble struct {
	*testing.T
	config *run.Config
}

// with has do called with the configuration of a run against a fake server, in a
// bubble of virtual time.
func with(t *testing.T, server *fake.Server, text string, do func(b *bubble)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		way, stop := server.Start()
		s := read(t, text)
		targets := map[string]*drive.Target{}
		for i := range s.Streams {
			target, err := drive.NewTarget(drive.TargetConfig{URL: fake.URL, Key: "key", Transport: way, Timeout: 2 * time.Second})
			if err != nil {
				t.Fatal(err)
			}
			targets[s.Streams[i].Tenant] = target
			defer target.Close() //nolint:errcheck // as after every run
		}
		do(&bubble{t, &run.Config{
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

func carryOut(t *testing.T, ctx context.Context, c *run.Config) (*report.Report, error) { //nolint:revive // as t first
	t.Helper()
	r, err := run.New(*c)
	if err != nil {
		t.Fatal(err)
	}
	return r.Do(ctx)
}

const steady = "name: t\nstreams: [{name: s, call: batch, arrivals: even}]\nstages: [{name: a, for: 3s, rate: 40}]\n"

func TestNew(t *testing.T) {
	t.Parallel()
	with(t, &fake.Server{}, steady, func(b *bubble) {
		t, good := b.T, b.config
		if _, err := run.New(*good); err != nil {
			t.Fatal(err)
		}
		for name, tt := range map[string]struct {
			spoil func(c *run.Config)
			want  string
		}{
			"no scenario": {func(c *run.Config) { c.Scenario = nil }, "needs a scenario"},
			"no clock":    {func(c *run.Config) { c.Clock = nil }, "a clock"},
			"run ID":      {func(c *run.Config) { c.RunID = "1" }, "8-character run ID"},
			"no place":    {func(c *run.Config) { c.Process = 1 }, "process index"},
			"tenant": {func(c *run.Config) {
				c.Scenario = read(t, strings.Replace(steady, "name: s,", "name: s, tenant: acme,", 1))
			}, `no API key for tenant "acme" of stream "s"`},
			"ramp of two": {func(c *run.Config) {
				c.Processes, c.Scenario = 2, read(t, strings.Replace(steady, "rate: 40", "ramp: {from: 1, to: 2, steps: 2}", 1))
			}, "a ramp cannot be split"},
			"faults": {func(c *run.Config) {
				c.Scenario = read(t, steady+"lab: {}\nfaults: [{kind: kill_replica, at: 1s, for: 1s}]\n")
			}, "needs a lab section"},
		} {
			c := *good
			tt.spoil(&c)
			if _, err := run.New(c); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}

// TestPreflight: what is wrong is said, and no claim is made.
func TestPreflight(t *testing.T) {
	t.Parallel()
	const drawn = "name: t\nstreams: [{name: s, keys: uniform, space: 5}]\nstages: [{name: a, for: 3s, rate: 100}]\n"
	const late = "name: t\nstreams: [{name: s, duplicates: {share: 0.5, lag: 1h}}]\nstages: [{name: a, for: 3s, rate: 100}]\n"
	for name, tt := range map[string]struct {
		server *fake.Server
		text   string
		force  bool
		is     error
		want   string
	}{
		"good":                {server: &fake.Server{Labels: labelled}, text: steady},
		"no label":            {server: &fake.Server{}, text: steady, is: run.ErrNotForLoadTests, want: `consumer "loadtest" does not have the label`},
		"another label":       {server: &fake.Server{Labels: []string{"blue"}}, text: steady, is: run.ErrNotForLoadTests},
		"forced":              {server: &fake.Server{}, text: steady, force: true},
		"bad key":             {server: &fake.Server{Key: "another"}, text: steady, want: "the API key is missing"},
		"forgets drawn":       {server: &fake.Server{Labels: labelled, Retention: 20 * time.Second}, text: drawn, is: run.ErrForgets, want: "retains events for 20s"},
		"forgets duplicates":  {server: &fake.Server{Labels: labelled, Retention: time.Hour}, text: late, is: run.ErrForgets},
		"forgets what is new": {server: &fake.Server{Labels: labelled, Retention: 20 * time.Second}, text: steady},
	} {
		with(t, tt.server, tt.text, func(b *bubble) {
			t, c := b.T, b.config
			c.Force = tt.force
			rep, err := carryOut(t, t.Context(), c)
			if tt.is == nil && tt.want == "" {
				if err != nil || rep.Stages[0].Streams[0].Answered == 0 {
					t.Errorf("%s: %v", name, err)
				}
				return
			}
			if err == nil || rep != nil || !strings.Contains(err.Error(), tt.want) || tt.is != nil && !errors.Is(err, tt.is) || !strings.Contains(err.Error(), `stream "s"`) {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}

// TestUnreachable: nobody is there, and nothing is asked.
func TestUnreachable(t *testing.T) {
	t.Parallel()
	target, err := drive.NewTarget(drive.TargetConfig{URL: "http://127.0.0.1:1", Key: "k", Timeout: 200 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	defer target.Close() //nolint:errcheck // nobody is there
	rep, err := carryOut(t, t.Context(), &run.Config{
		Scenario: read(t, steady), Targets: map[string]*drive.Target{"": target}, URL: "x", RunID: "00000000", Processes: 1, Clock: time.Now,
	})
	if err == nil || rep != nil || !strings.Contains(err.Error(), `stream "s": get the policy of consumer "loadtest"`) {
		t.Errorf("%v", err)
	}
}

// TestKnee: of a server that answers 100 claims a second, and what follows from it.
func TestKnee(t *testing.T) {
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
	with(t, &fake.Server{Labels: labelled, Gap: 10 * time.Millisecond}, text, func(b *bubble) {
		t, c := b.T, b.config
		rep, err := carryOut(t, t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		k := rep.Knee
		if k == nil || k.Rate < 85 || k.Rate > 105 || k.Broke < 90 || k.Broke > 150 || k.Why == "" {
			t.Fatalf("knee %+v of a server that does 100/s", k)
		}
		half, twice := &rep.Stages[len(rep.Stages)-2], &rep.Stages[len(rep.Stages)-1]
		if math.Abs(half.Offered()-k.Rate/2) > 1e-6 || math.Abs(twice.Offered()-2*k.Rate) > 1e-6 || !half.KeptUp || twice.KeptUp {
			t.Errorf("half %v %v, twice %v %v", half.Offered(), half.KeptUp, twice.Offered(), twice.KeptUp)
		}
		if a := twice.Achieved(); a < 90 || a > 103 {
			t.Errorf("at twice the knee it achieved %v/s", a)
		}
		if all := twice.All(); all.Intended.Quantile(0.9) < 3*all.Service.Quantile(0.9) {
			t.Errorf("at twice the knee p90 is %v, and %v flatters", all.Intended.Quantile(0.9), all.Service.Quantile(0.9))
		}
		held := []bool{true, false, true, true}
		for i, h := range rep.Thresholds {
			if h.Held != held[i] || h.Why != "" {
				t.Errorf("%s: %v, %v %s", h.Text, h.Held, h.Value, h.Why)
			}
		}
		total := rep.Scenario.SlowestPass()
		if took := rep.Ended.Sub(rep.Began); took > total+5*time.Second || rep.Interrupted {
			t.Errorf("it took %v of %v", took, total)
		}
		for i := range rep.Stages {
			s := &rep.Stages[i]
			if s.WarmUp != (s.Name == "warm") || s.Seconds < 1.9 || s.Seconds > 4.1 || (s.Step > 0) != (s.Name == "ramp") {
				t.Errorf("stage %d: %s %d, %v s", i, s.Name, s.Step, s.Seconds)
			}
		}
	})
}

// TestHiccup: a step that failed once is no knee.
func TestHiccup(t *testing.T) {
	t.Parallel()
	const text = "name: t\nstreams: [{name: s, call: batch, work: claim}]\nstages: [{name: r, for: 2s, ramp: {from: 10, to: 40, steps: 3, refine: 0}}]\nknee: {p99: 200ms}\n"
	var once sync.Once
	var first time.Time
	server := &fake.Server{Labels: labelled}
	server.Before = func(context.Context, string) error {
		if first.IsZero() { // one sender asks first
			first = time.Now()
		}
		if time.Since(first) > 2500*time.Millisecond {
			once.Do(func() { time.Sleep(time.Second) })
		}
		return nil
	}
	with(t, server, strings.Replace(text, "call: batch,", "call: batch, senders: 1,", 1), func(b *bubble) {
		t, c := b.T, b.config
		rep, err := carryOut(t, t.Context(), c)
		if err != nil || rep.Knee == nil || rep.Knee.Broke != 0 || rep.Knee.Rate < 30 || len(rep.Stages) != 4 || rep.Stages[1].KeptUp || !rep.Stages[2].KeptUp {
			t.Errorf("%v: knee %+v, %d stages", err, rep.Knee, len(rep.Stages))
		}
	})
}

func TestNoKnee(t *testing.T) {
	t.Parallel()
	const text = "name: t\nstreams: [{name: s, call: batch, work: claim}]\nstages: [{name: r, for: 1s, ramp: {from: 100, to: 200, steps: 2}}, {name: k, for: 1s, of_knee: 1}]\n"
	with(t, &fake.Server{Labels: labelled, Gap: 100 * time.Millisecond}, text, func(b *bubble) {
		t, c := b.T, b.config
		rep, err := carryOut(t, t.Context(), c)
		if err == nil || !strings.Contains(err.Error(), `stage "k": of_knee 1 needs a knee`) || rep == nil || rep.Knee == nil || rep.Knee.Rate != 0 {
			t.Errorf("%v, %+v", err, rep)
		}
	})
}

// TestRates: what streams do of a stage's rate.
func TestRates(t *testing.T) {
	t.Parallel()
	const text = `name: t
streams:
  - {name: one, call: batch, arrivals: even, share: 1}
  - {name: three, call: batch, arrivals: even, share: 3}
  - {name: own, call: batch, arrivals: even, rate: 50}
  - {name: later, call: batch, arrivals: even, share: 4, stages: [b]}
stages: [{name: a, for: 4s, rate: 100}, {name: b, for: 4s, rate: 100}]
`
	with(t, &fake.Server{Labels: labelled}, text, func(b *bubble) {
		t, c := b.T, b.config
		c.Processes, c.Process = 2, 1 // half of all
		var seen []run.Progress
		c.Observe = func(p run.Progress) { seen = append(seen, p) }
		rep, err := carryOut(t, t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		for i, want := range [][]float64{{12.5, 37.5, 25, 0}, {6.25, 18.75, 25, 25}} {
			for j, rate := range want {
				s := &rep.Stages[i].Streams[j]
				if s.Offered != rate || math.Abs(float64(s.Arrivals)-4*rate) > 1 || s.Name != rep.Scenario.Streams[j].Name {
					t.Errorf("stage %d, %s: %v offered, %d arrivals, want %v/s", i, s.Name, s.Offered, s.Arrivals, rate)
				}
			}
		}
		if len(seen) < 7 || len(rep.Intervals) != len(seen) || seen[0].Stage != "a" || seen[len(seen)-1].Stage != "b" || seen[0].Interval.Offered != 75 || seen[0].Interval.Arrivals < 70 || seen[0].Left != 3*time.Second {
			t.Errorf("%d seen, %d intervals; %+v", len(seen), len(rep.Intervals), seen[0])
		}
	})
}

// TestInterrupted: what was found until then is reported, soon.
func TestInterrupted(t *testing.T) {
	t.Parallel()
	const text = "name: t\nstreams: [{name: s, call: do, handler_time: 1h}]\nstages: [{name: a, for: 5h, rate: 10}, {name: b, for: 1h, rate: 10}]\nthresholds: ['errors < 1%', 'b: errors < 1%']\n"
	with(t, &fake.Server{Labels: labelled}, text, func(b *bubble) {
		t, c := b.T, b.config
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(10*time.Second, cancel)
		began := time.Now()
		rep, err := carryOut(t, ctx, c)
		if err != nil || rep == nil || !rep.Interrupted || len(rep.Stages) != 1 || rep.Stages[0].Streams[0].Answered < 50 {
			t.Fatalf("%v: %+v", err, rep)
		}
		if s := rep.Stages[0].Seconds; s < 9.9 || s > 10.1 { // answers were awaited for longer
			t.Errorf("arrivals came for %v s", s)
		}
		if took := time.Since(began); took > 20*time.Second {
			t.Errorf("it took %v to end", took)
		}
		if len(rep.Thresholds) != 2 || !rep.Thresholds[0].Held || rep.Thresholds[1].Held || rep.Thresholds[1].Why == "" {
			t.Errorf("%+v", rep.Thresholds)
		}
	})
}

// TestThresholds judges each metric once, of a run with known figures.
func TestThresholds(t *testing.T) {
	t.Parallel()
	const text = steady + `thresholds:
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
	server := &fake.Server{Labels: labelled, Gap: 5 * time.Millisecond, Before: func(_ context.Context, method string) error {
		if method == "BatchClaim" {
			if calls++; calls%4 == 0 { // one sender
				return connect.NewError(connect.CodeInternal, "no")
			}
		}
		return nil
	}}
	with(t, server, strings.Replace(text, "call: batch", "call: batch, senders: 1, batch_max: 1", 1), func(b *bubble) {
		t, c := b.T, b.config
		var cpu atomic.Int64 // the watch looks at it too
		c.CPU = func() (float64, error) { return float64(cpu.Add(1)), nil }
		c.Scrape = func(context.Context) (*scrape.Sample, error) {
			return &scrape.Sample{CPU: float64(cpu.Load()), Started: 1, Version: "v7"}, nil
		}
		rep, err := carryOut(t, t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		for i, h := range rep.Thresholds {
			if h.Held != (i < len(rep.Thresholds)-2) || h.Why != "" {
				t.Errorf("%s: %v, %v %s", h.Text, h.Held, h.Value, h.Why)
			}
		}
		if rep.Server.Version != "v7" || len(rep.Usage) < 2 || rep.Generator.IdleRate != 1 {
			t.Errorf("%+v, %d samples, idle rate %v", rep.Server, len(rep.Usage), rep.Generator.IdleRate)
		}
	})
}

// TestCosts: they are differences, and nothing is said of a server that was started
// again meanwhile, or cannot be asked.
func TestCosts(t *testing.T) {
	t.Parallel()
	const text = steady + "thresholds: ['server_cpu_us < 1000000']\n"
	for name, tt := range map[string]struct {
		scrape func(n float64) (*scrape.Sample, error)
		known  bool
	}{
		"counts": {func(n float64) (*scrape.Sample, error) {
			return &scrape.Sample{CPU: 100 + n, RPCs: 10 * n, Started: 1}, nil
		}, true},
		"restarted": {func(n float64) (*scrape.Sample, error) {
			return &scrape.Sample{CPU: n, RPCs: 10 * n, Started: 1 + n}, nil
		}, false},
		"gone": {func(float64) (*scrape.Sample, error) { return nil, errors.New("gone") }, false},
	} {
		with(t, &fake.Server{Labels: labelled}, text, func(b *bubble) {
			t, c := b.T, b.config
			var mu sync.Mutex
			n := 0.0
			c.Scrape = func(context.Context) (*scrape.Sample, error) {
				mu.Lock()
				defer mu.Unlock()
				n++
				return tt.scrape(n)
			}
			rep, err := carryOut(t, t.Context(), c)
			if err != nil {
				t.Fatal(err)
			}
			costs, h := rep.Stages[0].Costs, rep.Thresholds[0]
			if tt.known != (costs.ServerCPU > 0) || costs.RPCs != 10*costs.ServerCPU || costs.ServerCPU > n {
				t.Errorf("%s: %+v of %v looks", name, costs, n)
			}
			if h.Held != tt.known || (h.Why == "") != tt.known {
				t.Errorf("%s: %+v", name, h)
			}
		})
	}
}

// TestViolations: a server that lies fails the run, and the first lies are told.
func TestViolations(t *testing.T) {
	t.Parallel()
	const text = "name: t\nstreams: [{name: s, call: batch, work: claim, duplicates: {share: 0.8}}]\nstages: [{name: a, for: 3s, rate: 300}]\nthresholds: ['violations == 0']\n"
	with(t, &fake.Server{Labels: labelled, Twice: true}, text, func(b *bubble) {
		t, c := b.T, b.config
		rep, err := carryOut(t, t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		if rep.Violations < 200 || len(rep.ViolationsFirst) != 100 || rep.Thresholds[0].Held || rep.Thresholds[0].Value != float64(rep.Violations) {
			t.Errorf("%d violations, %d told, %+v", rep.Violations, len(rep.ViolationsFirst), rep.Thresholds)
		}
	})
}

// TestRestartedOnce: one stage of two without a count has the claims of both without
// a price, rather than half of one.
func TestRestartedOnce(t *testing.T) {
	t.Parallel()
	text := strings.Replace(steady, "rate: 40}", "rate: 40}, {name: b, for: 3s, rate: 40}", 1) + "thresholds: ['server_cpu_us < 1000000', 'a: server_cpu_us < 1000000']\n"
	with(t, &fake.Server{Labels: labelled}, text, func(b *bubble) {
		t, c := b.T, b.config
		began := time.Now()
		c.Scrape = func(context.Context) (*scrape.Sample, error) {
			s := scrape.Sample{CPU: time.Since(began).Seconds(), Started: 1}
			if time.Since(began) > 5*time.Second {
				s.Started = 2
			}
			return &s, nil
		}
		rep, err := carryOut(t, t.Context(), c)
		if err != nil || rep.Thresholds[0].Held || rep.Thresholds[0].Why == "" || !rep.Thresholds[1].Held {
			t.Errorf("%v, %+v", err, rep.Thresholds)
		}
	})
}
