//go:build !race

package model

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"
)

// TestQuarterAndHalfPredictTheKnee: of simulated servers that gather claims into
// batches, points at 25 and 50 % of the knee predict it within 15 %, where the
// straight line through them does not.
func TestQuarterAndHalfPredictTheKnee(t *testing.T) {
	t.Parallel()
	r := random(t)
	lineWrong := 0
	servers := rounds(2)
	for range servers {
		s := served{batch: 100e-6 + 400e-6*r.Float64(), claim: 10e-6 + 20e-6*r.Float64(), idle: 0.01 + 0.02*r.Float64(), most: 32 + r.IntN(96), noise: 0.005}
		const arrivals = 25_000
		var stages []Point
		for share := 0.7; share < 1.4; share *= 1.1 {
			stages = append(stages, s.run(r, share*s.full(), arrivals))
		}
		knee, err := FindKnee(stages, Rule{P99: 200 * time.Millisecond})
		if err != nil || !knee.Reached || knee.Last == nil {
			t.Fatalf("%+v: %+v %v", s, knee, err)
		}
		points := []Point{{ServerCPU: s.idle}}
		for range 3 {
			points = append(points, s.run(r, knee.Rate/4, arrivals), s.run(r, knee.Rate/2, arrivals))
		}
		p, err := Predict(points, Assumption{Cores: 1, Utilisation: 1, ClaimsPerBatchMax: float64(s.most)})
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("%+v: knee %.0f, %s", s, knee.Rate, p.Arithmetic())
		if math.Abs(p.Rate/knee.Rate-1) > 0.15 {
			t.Errorf("%+v: predicted %.0f, and the knee is at %.0f", s, p.Rate, knee.Rate)
		}
		if knee.Rate < p.Low*0.95 || knee.Rate > p.High*1.05 {
			t.Errorf("%+v: the knee at %.0f is not within %.0f and %.0f", s, knee.Rate, p.Low, p.High)
		}
		line, err := Linear(points)
		if err != nil {
			t.Fatal(err)
		}
		if rate, ok := line.FullAt(1, 1); !ok || rate < knee.Rate*0.85 {
			lineWrong++
		}
	}
	if lineWrong < servers/2 {
		t.Errorf("the straight line was wrong for %d of %d servers only: the simulation does not batch", lineWrong, servers)
	}
}

// TestPredictByHand: costs of 0.02 cores, 10 µs a claim and 200 µs a call, with
// batches that hold 1 claim and what comes in 1 ms.
func TestPredictByHand(t *testing.T) {
	t.Parallel()
	point := func(rate, perBatch float64) Point {
		return Point{Offered: rate, Rate: rate, Calls: rate / perBatch, Syncs: rate / perBatch, ServerCPU: 0.02 + rate*(10e-6+200e-6/perBatch)}
	}
	idle := 0.02
	points := []Point{point(1000, 2), point(4000, 5)}
	const spare = 1*0.95 - 0.02
	for _, tt := range []struct {
		name       string
		assume     Assumption
		basis      Basis
		rate       float64
		perBatch   float64
		measured   bool
		pointsMore []Point
	}{
		{"full", Assumption{Idle: &idle, ClaimsPerBatchMax: 100}, BasisFull, spare / 12e-6, 100, false, nil},
		// 10x² ·1e-9 + (10+200−930)·1e-6·x − 0.93 = 0
		{"gathered", Assumption{Idle: &idle}, BasisGathered, (720e-6 + math.Sqrt(720e-6*720e-6+4*1e-8*0.93)) / 2e-8, 1 + 1e-3*73_269, false, nil},
		{"rest as a point", Assumption{ClaimsPerBatchMax: 100}, BasisFull, spare / 12e-6, 100, false, []Point{{ServerCPU: 0.02}}},
		{"more points", Assumption{ClaimsPerBatchMax: 100}, BasisFull, spare / 12e-6, 100, true, []Point{point(2000, 3), point(500, 1.5)}},
		{"by syncs", Assumption{Idle: &idle, By: BatchSyncs, ClaimsPerBatchMax: 100}, BasisFull, spare / 12e-6, 100, false, nil},
		{"half as busy", Assumption{Idle: &idle, Utilisation: 0.5, ClaimsPerBatchMax: 100}, BasisFull, 0.48 / 12e-6, 100, false, nil},
		{"four cores", Assumption{Idle: &idle, Cores: 4, ClaimsPerBatchMax: 100}, BasisFull, 3.78 / 12e-6, 100, false, nil},
	} {
		if tt.assume.Cores == 0 {
			tt.assume.Cores = 1
		}
		p, err := Predict(append(append([]Point(nil), points...), tt.pointsMore...), tt.assume)
		if err != nil {
			t.Fatalf("%s: %v", tt.name, err)
		}
		near(t, tt.name+": rate", p.Rate, tt.rate, 1e-6)
		near(t, tt.name+": claims per batch", p.ClaimsPerBatch, tt.perBatch, 1e-4)
		near(t, tt.name+": extrapolated", p.Extrapolated, tt.rate/4000, 1e-6)
		if p.Basis != tt.basis || p.Measured != tt.measured {
			t.Errorf("%s: basis %s, measured %v", tt.name, p.Basis, p.Measured)
		}
		near(t, tt.name+": held", p.Held, (tt.assume.Cores*p.Assumption.Utilisation-0.02)/50e-6, 1e-6)
		if !tt.measured {
			near(t, tt.name+": high", p.High, 1.15*p.Rate, 1e-9)
			near(t, tt.name+": low", p.Low, min(p.Held, 0.85*p.Rate), 1e-9)
		}
		near(t, tt.name+": cores", p.Cost.Cores(p.Rate, p.ClaimsPerBatch), tt.assume.Cores*p.Assumption.Utilisation, 1e-6)
	}
}

// TestPredictKnowsWhatItCannotTell: a claim's cost and a batch's.
func TestPredictKnowsWhatItCannotTell(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name   string
		points []Point
		rate   float64
		says   string
	}{
		{"batches of one size", []Point{{Rate: 1000, Calls: 100, ServerCPU: 0.1}, {Rate: 2000, Calls: 200, ServerCPU: 0.2}}, 9500, "cannot separate"},
		{"calls cost all", []Point{{Rate: 1000, Calls: 100, ServerCPU: 0.1}, {Rate: 3000, Calls: 200, ServerCPU: 0.2}}, 0.95 / 1e-3 * 15, "cannot separate"},
		{"cost grows faster than claims", []Point{{Rate: 1000, Calls: 300, ServerCPU: 0.1}, {Rate: 2000, Calls: 350, ServerCPU: 0.3}}, 0.95 * 5e6 / (1000*0.1 + 2000*0.3), "cannot separate"},
		{"no batches", []Point{{Rate: 1000, ServerCPU: 0.1}, {Rate: 2000, ServerCPU: 0.2}}, 9500, "were not measured"},
	} {
		p, err := Predict(tt.points, Assumption{Cores: 1, ClaimsPerBatchMax: 1000})
		if err != nil {
			t.Fatalf("%s: %v", tt.name, err)
		}
		near(t, tt.name, p.Rate, tt.rate, 1e-6)
		if p.Cost.Split || p.Basis != BasisHeld || !strings.Contains(strings.Join(p.Notes, "\n"), tt.says) {
			t.Errorf("%s: %+v", tt.name, p)
		}
	}
	p, err := Predict([]Point{{Rate: 100, Calls: 90, ServerCPU: 0.1}, {Rate: 200, Calls: 150, ServerCPU: 0.18}}, Assumption{Cores: 10, ClaimsPerBatchMax: 1000})
	if err != nil {
		t.Fatal(err)
	}
	notes := strings.Join(p.Notes, "\n")
	for _, want := range []string{"assumed, not measured", "idle CPU", "largest measured batch", "highest measured rate"} {
		if !strings.Contains(notes, want) {
			t.Errorf("%q does not say %q", notes, want)
		}
	}
}

// TestNoisyCostsAreSaid: a split that residuals do not bear out.
func TestNoisyCostsAreSaid(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		noise float64
		said  bool
	}{{0.001, false}, {0.05, true}} {
		var points []Point
		for i, sign := range []float64{0, 1, -1, -1, 1} {
			rate := 2000 * float64(i)
			perBatch := 1 + 0.5e-3*rate
			points = append(points, Point{Rate: rate, Calls: rate / perBatch, ServerCPU: 0.05 + rate*(20e-6+200e-6/perBatch) + tt.noise*sign})
		}
		p, err := Predict(points, Assumption{Cores: 1, ClaimsPerBatchMax: 10})
		if err != nil || !p.Cost.Split {
			t.Fatalf("%+v, %v", p, err)
		}
		if said := strings.Contains(strings.Join(p.Notes, "\n"), "measure more windows"); said != tt.said {
			t.Errorf("noise of %v: %+v", tt.noise, p)
		}
	}
}

func TestPredictRefuses(t *testing.T) {
	t.Parallel()
	fine := []Point{{Rate: 1000, Calls: 500, ServerCPU: 0.1}, {Rate: 2000, Calls: 600, ServerCPU: 0.2}}
	minus, much := -1.0, 0.96
	for _, tt := range []struct {
		points   []Point
		assume   Assumption
		settings []string
	}{
		{fine, Assumption{}, []string{"cores"}},
		{fine, Assumption{Cores: nan, Utilisation: 1.1, Spread: 1, ClaimsPerBatchMax: inf}, []string{"cores", "utilisation", "spread", "claims_per_batch_max"}},
		{fine, Assumption{Cores: 1, ClaimsPerBatchMax: 3}, []string{"claims_per_batch_max"}},
		{fine, Assumption{Cores: 1, By: "moons"}, []string{"by"}},
		{fine, Assumption{Cores: 1, By: BatchSyncs}, []string{"points"}},
		{fine, Assumption{Cores: 1, Idle: &minus}, []string{"idle"}},
		{[]Point{{Rate: 1000, ServerCPU: 0.97}, {Rate: 2000, ServerCPU: 0.98}}, Assumption{Cores: 1, Idle: &much}, []string{"cores"}},
		{nil, Assumption{Cores: 1}, []string{"points"}},
		{[]Point{{ServerCPU: 1}}, Assumption{Cores: 1}, []string{"points"}},
		{[]Point{{Rate: 10}, {Rate: 20}}, Assumption{Cores: 1}, []string{"points"}},
		{[]Point{{Rate: 1000, ServerCPU: nan, Calls: -1}}, Assumption{Cores: 0}, []string{"cores", "points[0].server_cpu", "points[0].calls"}},
	} {
		_, err := Predict(tt.points, tt.assume)
		refused(t, err, tt.settings...)
	}
}

// TestPredictionsHold: where residuals are noise, the interval holds the true rate
// about 95 times of 100, on both bases that have one.
func TestPredictionsHold(t *testing.T) {
	t.Parallel()
	r := random(t)
	tries := rounds(600)
	for _, most := range []float64{0, 64} {
		held := 0
		var rates, halves []float64
		for range tries {
			var points []Point
			for i := range 12 {
				rate := 2000 * float64(i%4)
				perBatch := 1 + 0.5e-3*rate
				points = append(points, Point{Rate: rate, Calls: rate / perBatch, ServerCPU: 0.05 + rate*(20e-6+200e-6/perBatch) + 0.001*r.NormFloat64()})
			}
			p, err := Predict(points, Assumption{Cores: 1, Utilisation: 1, ClaimsPerBatchMax: most})
			if err != nil {
				t.Fatal(err)
			}
			truth := 0.95 / (20e-6 + 200e-6/64)
			if most == 0 {
				truth = Gather{Least: 1, Seconds: 0.5e-3}.solve(20e-6, 200e-6, 0.95)
			}
			rates, halves = append(rates, p.Rate), append(halves, (p.High-p.Rate)*(p.High-p.Rate))
			// Low is Held at most, which is part of what is promised: no more than that.
			if p.Measured && p.Low <= truth && truth <= p.High {
				held++
			}
		}
		near(t, "half of the interval", math.Sqrt(mean(halves)), tQuantile(9)*deviation(rates), 0.2)
		if share := float64(held) / float64(tries); share < 0.9 {
			t.Errorf("batches of %v: the truth was within %.1f %% of intervals", most, 100*share)
		}
	}
}

// TestMoreCoresAreNeverLess: nor is a larger batch or a busier core.
func TestMoreCoresAreNeverLess(t *testing.T) {
	t.Parallel()
	r := random(t)
	for range rounds(500) {
		s := served{batch: 1e-3 * r.Float64(), claim: 1e-5 * r.Float64(), idle: 0.1 * r.Float64()}
		var points []Point
		for range 2 + r.IntN(4) {
			rate := 100 + 5000*r.Float64()
			perBatch := 1 + rate*1e-3*r.Float64()
			points = append(points, Point{Rate: rate, Calls: rate / perBatch, ServerCPU: s.idle + rate*(s.claim+s.batch/perBatch)})
		}
		a := Assumption{Cores: 8, ClaimsPerBatchMax: 100, Utilisation: 0.5}
		of := func(a Assumption) float64 {
			p, err := Predict(points, a)
			if err != nil {
				t.Fatal(err)
			}
			for _, f := range p.Figures() {
				if f.Name == "" || f.Why == "" || f.Source == "" {
					t.Fatalf("%+v explains nothing", f)
				}
			}
			if want := fmt.Sprintf("= %.0f claims/s", p.Rate); !strings.Contains(p.Arithmetic(), want) {
				t.Fatalf("%q, want %q", p.Arithmetic(), want)
			}
			return p.Rate
		}
		before := of(a)
		for _, more := range []Assumption{{Cores: 9, ClaimsPerBatchMax: 100, Utilisation: 0.5}, {Cores: 8, ClaimsPerBatchMax: 101, Utilisation: 0.5}, {Cores: 8, ClaimsPerBatchMax: 100, Utilisation: 0.6}} {
			if after := of(more); after < before {
				t.Fatalf("%v of %+v, and %v of %+v: %+v", after, more, before, a, points)
			}
		}
	}
}
