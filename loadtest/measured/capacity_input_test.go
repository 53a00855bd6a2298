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
	"github.com/warifu/warifu/storage/storagetest/testseed"
)

const rounds = 300

var stores = []string{capacity.StoreEmbedded, capacity.StorePostgreSQL, capacity.StoreCockroachDB}

// TestAnyReportIsMeasuredOrRefused: whatever a report says, nothing panics, and
// what is planned can be told.
func TestAnyReportIsMeasuredOrRefused(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	r := rand.New(rand.NewPCG(seed, 9))
	planned := 0
	for range rounds {
		m, err := measured.Of(anyReport(r))
		if err != nil {
			if !errors.Is(err, measured.ErrNotEnough) {
				t.Fatalf("seed %d: %v", seed, err)
			}
			continue
		}
		if _, err := json.Marshal(m); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		p, err := capacity.Of(capacity.Demand{Peak: math.Pow(10, 1+5*r.Float64()), Retention: time.Duration(1+r.IntN(40*24)) * time.Hour}, m)
		if err != nil {
			continue
		}
		planned++
		if _, err := json.Marshal(p); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
	if planned < rounds/60 {
		t.Errorf("seed %d: only %d plans", seed, planned)
	}
}

// wild is what a counter of a report that was made up may be.
func wild(r *rand.Rand) float64 {
	return []float64{0, 1e-300, 1, 100 * r.Float64(), 1e6 * r.Float64(), 1e6 * r.Float64(), 1e15}[r.IntN(7)]
}

func anyReport(r *rand.Rand) *report.Report {
	result := r.IntN(100)
	x := &report.Report{Version: report.Version}
	x.Scenario.Streams = []scenario.Stream{{
		Call: []scenario.Call{scenario.CallBatch, scenario.CallUnary, scenario.CallSDK}[r.IntN(3)], BatchMax: r.IntN(300),
		Work: scenario.WorkComplete, ResultBytes: &result, Share: float64(r.IntN(2)),
	}}
	x.Server.Store, x.Server.Cores = stores[r.IntN(3)], r.IntN(8)
	if rest := wild(r) - 0.1; r.IntN(2) == 0 {
		x.Server.Rest = &rest
	}
	for i := range r.IntN(6) {
		n := int64(min(wild(r), 1e9))
		s := report.Stage{KeptUp: true, From: time.Duration(i) * 10 * time.Second, Seconds: []float64{0, 1e-9, 10, 10, 10}[r.IntN(5)]}
		s.Streams = []report.Stream{{Tally: report.Tally{Answered: n, InTime: n, Completed: r.Int64N(n + 1), Takeovers: r.Int64N(5), Decisions: map[string]int64{"GRANTED": r.Int64N(n + 1)}}}}
		s.Costs = report.Costs{ServerCPU: wild(r), RPCs: wild(r), Trips: wild(r), TripSeconds: wild(r), DatabaseCPU: wild(r), Written: wild(r), NetworkIn: wild(r)}
		x.Stages = append(x.Stages, s)
	}
	for i := range r.IntN(30) {
		x.Usage = append(x.Usage, report.Usage{
			At: time.Duration(i*2)*time.Second + time.Duration(r.IntN(1000)), CPU: wild(r), Memory: wild(r), FilterBytes: wild(r),
			Records: wild(r), Disk: wild(r), RPCs: wild(r), Trips: wild(r), Answered: int64(wild(r)),
		})
	}
	return x
}

// TestMeasure is of one stage by hand.
func TestMeasure(t *testing.T) {
	t.Parallel()
	r := byHand()
	m, err := measured.Of(r)
	if err != nil {
		t.Fatal(err)
	}
	l := m.Levels[0]
	// 9000 claims in 10 s with 4500 new events, all completed: 1.5 items a claim.
	if m.Duplicates != 0.5 || m.RateMost != 900 || m.ClaimsPerCallMax != 200/1.5 || !m.CallsBounded || m.ResultBytes != 64 || *m.Rest != 0 ||
		l.Trips != 0.1 || l.TripTime != 10*time.Millisecond || l.Written != 100 || len(m.Points) != 1 || m.Points[0].Calls != 45 || m.Points[0].ServerCPU != 0.2 {
		t.Errorf("%+v", m)
	}
	if !slices.Contains(m.Doubts, "the run was interrupted") {
		t.Errorf("%q", m.Doubts)
	}
	r.Scenario.Streams[0].Call = scenario.CallSDK // 9000 ÷ 450 in a call, and twice that
	if m, err = measured.Of(r); err != nil || m.ClaimsPerCallMax != 40 || m.CallsBounded {
		t.Errorf("%+v, %v", m, err)
	}
	r.Scenario.Streams[0].Call, r.Scenario.Streams[0].BatchMax = scenario.CallBatch, 10 // it had 20 in a call
	if m, err = measured.Of(r); err != nil || m.ClaimsPerCallMax != 20 {
		t.Errorf("%+v, %v", m, err)
	}
	r.Scenario.Streams[0].Work = scenario.WorkClaim // it stores no results
	if m, err = measured.Of(r); err != nil || m.ResultBytes != 0 {
		t.Errorf("%+v, %v", m, err)
	}
	r.Stages[0].KeptUp = false
	if _, err = measured.Of(r); !errors.Is(err, measured.ErrNotEnough) {
		t.Error(err)
	}
}

func byHand() *report.Report {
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

func TestPointsDescribeTheirClients(t *testing.T) {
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
		"busy client":   {[]scenario.Stream{sdk(1), sdk(9, "other")}, 1, true}, // 45 calls/s
		"slow clients":  {[]scenario.Stream{sdk(2)}, 2, false},
		"mixed":         {[]scenario.Stream{sdk(2), sdk(3)}, 0, false},
	} {
		r := byHand()
		r.Scenario.Streams, r.Stages[0].Costs.DatabaseCPU = c.traffic, 5
		m, err := measured.Of(r)
		if err != nil {
			t.Fatal(err)
		}
		if p := m.Points[0]; p.Clients != c.clients || p.Streams != c.streams || p.DatabaseCPU != 0.5 || m.Levels[0].Calls != 0.05 {
			t.Errorf("%s: %+v, %+v", name, p, m.Levels)
		}
	}
}

// TestRecordSizeIsTakenAfterCompactions simulates records that take 300 bytes until every eighth
// flush compresses them to 200.
func TestRecordSizeIsTakenAfterCompactions(t *testing.T) {
	t.Parallel()
	r := byHand()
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
