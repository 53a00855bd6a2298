package measured_test

import (
	"encoding/json"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/measured"
	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scenario"
	"github.com/warifu/warifu/retention/capacity"
	"github.com/warifu/warifu/sdk/go/shared/testseed"
)

const rounds = 300

var stores = []string{capacity.StoreEmbedded, capacity.StorePostgreSQL, capacity.StoreCockroachDB}

// measured.Of extracts a capacity model's inputs from a load test report. For any report,
// it must return ErrNotEnough or a result. Results and plans must encode as JSON, which
// fails for NaN and infinity.
func TestRandomReportsGiveFiniteFiguresOrErrNotEnough(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	r := rand.New(rand.NewPCG(seed, 9))
	planned := 0
	for range rounds {
		m, err := measured.Of(randomReport(r))
		if err != nil {
			if !errors.Is(err, measured.ErrNotEnough) {
				t.Fatalf("seed %d: error = %v, want ErrNotEnough", seed, err)
			}
			continue
		}
		if _, err := json.Marshal(m); err != nil {
			t.Fatalf("seed %d: encode the measurements: %v", seed, err)
		}
		p, err := capacity.Of(capacity.Demand{Peak: math.Pow(10, 1+5*r.Float64()), Retention: time.Duration(1+r.IntN(40*24)) * time.Hour}, m)
		if err != nil {
			continue
		}
		planned++
		if _, err := json.Marshal(p); err != nil {
			t.Fatalf("seed %d: encode the plan: %v", seed, err)
		}
	}
	if planned < rounds/60 {
		t.Errorf("seed %d: %d reports gave a plan, want at least %d for the test to be meaningful", seed, planned, rounds/60)
	}
}

// randomCounter returns a counter value, often an extreme one.
func randomCounter(r *rand.Rand) float64 {
	return []float64{0, 1e-300, 1, 100 * r.Float64(), 1e6 * r.Float64(), 1e6 * r.Float64(), 1e15}[r.IntN(7)]
}

func randomReport(r *rand.Rand) *report.Report {
	result := r.IntN(100)
	x := &report.Report{Version: report.Version}
	x.Scenario.Streams = []scenario.Stream{{
		Call: []scenario.Call{scenario.CallBatch, scenario.CallUnary, scenario.CallSDK}[r.IntN(3)], BatchMax: r.IntN(300),
		Work: scenario.WorkComplete, ResultBytes: &result, Share: float64(r.IntN(2)),
	}}
	x.Server.Store, x.Server.Cores = stores[r.IntN(3)], r.IntN(8)
	if rest := randomCounter(r) - 0.1; r.IntN(2) == 0 {
		x.Server.Rest = &rest
	}
	for i := range r.IntN(6) {
		n := int64(min(randomCounter(r), 1e9))
		s := report.Stage{KeptUp: true, From: time.Duration(i) * 10 * time.Second, Seconds: []float64{0, 1e-9, 10, 10, 10}[r.IntN(5)]}
		s.Streams = []report.Stream{{Tally: report.Tally{Answered: n, InTime: n, Completed: r.Int64N(n + 1), Takeovers: r.Int64N(5), Decisions: map[string]int64{"GRANTED": r.Int64N(n + 1)}}}}
		s.Costs = report.Costs{ServerCPU: randomCounter(r), RPCs: randomCounter(r), Trips: randomCounter(r), TripSeconds: randomCounter(r), DatabaseCPU: randomCounter(r), Written: randomCounter(r), NetworkIn: randomCounter(r)}
		x.Stages = append(x.Stages, s)
	}
	for i := range r.IntN(30) {
		x.Usage = append(x.Usage, report.Usage{
			At: time.Duration(i*2)*time.Second + time.Duration(r.IntN(1000)), CPU: randomCounter(r), Memory: randomCounter(r), FilterBytes: randomCounter(r),
			Records: randomCounter(r), Disk: randomCounter(r), RPCs: randomCounter(r), Trips: randomCounter(r), Answered: int64(randomCounter(r)),
		})
	}
	return x
}

func TestOfDerivesPerClaimCostsFromOneStage(t *testing.T) {
	t.Parallel()
	r := oneStageReport()
	m, err := measured.Of(r)
	if err != nil {
		t.Fatal(err)
	}
	level := m.Levels[0]
	// The stage has 9000 claims in 10 s. Its 4500 new events all complete, so a batch of 200 items
	// holds 200/1.5 claims. Per claim, there are 900/9000 store round trips of 9 s/900 each, and
	// 900,000/9000 bytes written. Per second, there are 450/10 calls and 2/10 server CPU seconds.
	if m.Duplicates != 0.5 || m.RateMost != 900 || m.ClaimsPerCallMax != 200/1.5 || !m.CallsBounded || m.ResultBytes != 64 || *m.Rest != 0 ||
		level.Trips != 0.1 || level.TripTime != 10*time.Millisecond || level.Written != 100 || len(m.Points) != 1 || m.Points[0].Calls != 45 || m.Points[0].ServerCPU != 0.2 {
		t.Errorf("measurements = %+v, want the report's totals divided by its 9000 claims or its 10 s", m)
	}
	if !slices.Contains(m.Doubts, "the run was interrupted") {
		t.Errorf("caveats = %q, want one about the interruption", m.Doubts)
	}
	r.Scenario.Streams[0].Call = scenario.CallSDK // the limit is twice the observed 9000 ÷ 450 claims per call
	if m, err = measured.Of(r); err != nil || m.ClaimsPerCallMax != 40 || m.CallsBounded {
		t.Errorf("SDK calls: %+v, %v; want ClaimsPerCallMax 40, unbounded", m, err)
	}
	r.Scenario.Streams[0].Call, r.Scenario.Streams[0].BatchMax = scenario.CallBatch, 10 // the observed 20 claims per call exceed batch_max
	if m, err = measured.Of(r); err != nil || m.ClaimsPerCallMax != 20 {
		t.Errorf("small batch_max: %+v, %v; want ClaimsPerCallMax 20", m, err)
	}
	r.Scenario.Streams[0].Work = scenario.WorkClaim // it stores no results
	if m, err = measured.Of(r); err != nil || m.ResultBytes != 0 {
		t.Errorf("claims only: %+v, %v; want ResultBytes 0", m, err)
	}
	r.Stages[0].KeptUp = false
	if _, err = measured.Of(r); !errors.Is(err, measured.ErrNotEnough) {
		t.Errorf("no stage kept up: error = %v, want ErrNotEnough", err)
	}
}

// oneStageReport is an interrupted run at 900 claims/s for 10 s, half of them duplicates.
func oneStageReport() *report.Report {
	result, rest := 64, -0.001
	r := &report.Report{Interrupted: true, Server: report.Server{Store: "embedded", Cores: 2, Rest: &rest}}
	r.Scenario.Streams = []scenario.Stream{{Call: scenario.CallBatch, BatchMax: 200, Work: scenario.WorkComplete, ResultBytes: &result, Share: 1}}
	stage := report.Stage{Name: "one", Seconds: 10, KeptUp: true, Streams: []report.Stream{{Tally: report.Tally{
		Answered: 9000, InTime: 9000, Completed: 4500, Takeovers: 10, Decisions: map[string]int64{"GRANTED": 4510, "DUPLICATE": 4490},
	}}}}
	stage.Costs = report.Costs{ServerCPU: 2, RPCs: 450, Trips: 900, TripSeconds: 9, Written: 900_000}
	r.Stages = []report.Stage{stage}
	return r
}

// A point is one measurement of load and CPU use. It records how many SDK clients made the load,
// if its stage has only one source of traffic. It also records whether each client was busy enough
// to use a streaming RPC. sdk(0) leaves the number of clients unset.
func TestPointRecordsClientCountAndUseOfStreaming(t *testing.T) {
	t.Parallel()
	sdk := func(clients int, stages ...string) scenario.Stream {
		return scenario.Stream{Call: scenario.CallSDK, Clients: clients, Stages: stages}
	}
	for name, c := range map[string]struct {
		traffic []scenario.Stream
		clients int
		streams bool
	}{
		"no SDK":        {[]scenario.Stream{{Call: scenario.CallUnary}}, 0, false},
		"shared client": {[]scenario.Stream{sdk(0)}, 1, false},
		"busy client":   {[]scenario.Stream{sdk(1), sdk(9, "other")}, 1, true}, // 45 calls/s; the 9 run in another stage
		"slow clients":  {[]scenario.Stream{sdk(2)}, 2, false},                 // 22.5 calls/s each
		"mixed":         {[]scenario.Stream{sdk(2), sdk(3)}, 0, false},
	} {
		r := oneStageReport()
		r.Scenario.Streams, r.Stages[0].Costs.DatabaseCPU = c.traffic, 5
		m, err := measured.Of(r)
		if err != nil {
			t.Fatal(err)
		}
		// The database used 5 CPU seconds in 10 s, and 450 calls carried 9000 claims.
		if p := m.Points[0]; p.Clients != c.clients || p.Streams != c.streams || p.DatabaseCPU != 0.5 || m.Levels[0].Calls != 0.05 {
			t.Errorf("%s: point %+v, levels %+v; want %d clients, streams %v, 0.5 database cores and 0.05 calls per claim", name, p, m.Levels, c.clients, c.streams)
		}
	}
}

// The simulated records take 300 bytes until every eighth flush compacts them to 200.
func TestRecordSizeIsTakenAfterCompactions(t *testing.T) {
	t.Parallel()
	r := oneStageReport()
	for i := range 69 {
		flushes := i / 3
		r.Usage = append(r.Usage, report.Usage{At: time.Hour, Records: float64(i * 1000), Disk: float64(3000 * (200*flushes + 100*(flushes%8)))})
	}
	r.Settled = []report.Usage{r.Usage[3], r.Usage[21]} // idle, but not compacted
	m, err := measured.Of(r)
	if err != nil {
		t.Fatal(err)
	}
	if math.Abs(m.Growth.Line.Slope-200) > 1e-6 {
		t.Errorf("%v bytes per record, want 200", m.Growth.Line.Slope)
	}
}
