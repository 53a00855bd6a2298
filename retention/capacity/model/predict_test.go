//go:build !race

package model

import (
	"fmt"
	"math"
	"strings"
	"testing"
)

// The knee is the highest rate that a server sustains. For simulated servers that batch
// claims, Predict must find it within 15 %.
func TestRunsAtQuarterAndHalfLoadPredictTheKnee(t *testing.T) {
	t.Parallel()
	r := newRand(t)
	for range rounds(2) {
		s := simulatedServer{batchCost: 100e-6 + 400e-6*r.Float64(), claimCost: 10e-6 + 20e-6*r.Float64(), idle: 0.01 + 0.02*r.Float64(), maxBatch: 32 + r.IntN(96), noise: 0.005}
		const arrivals = 25_000
		knee := s.run(r, 1.4*s.saturationRate(), arrivals) // an overloaded server runs at its knee
		points := []Point{{ServerCPU: s.idle}}
		for range 3 {
			points = append(points, s.run(r, knee.Rate/4, arrivals), s.run(r, knee.Rate/2, arrivals))
		}
		p, err := Predict(points, Assumption{Cores: 1, Utilisation: 1, ClaimsPerBatchMax: float64(s.maxBatch)})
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
	}
}

// The points cost 0.02 idle cores, 10 µs per claim and 200 µs per batch. A batch holds
// one claim plus the arrivals of 1 ms. The predicted rate is the spare cores divided by the cost per
// claim, which is 10 + 200/100 = 12 µs in full batches of 100. The Basis tells which batch size
// Predict assumed: the maximum (Full), one that grows with the rate (Gathered), or the measured one (Held).
func TestPredictionMatchesTheClosedFormSolution(t *testing.T) {
	t.Parallel()
	point := func(rate, perBatch float64) Point {
		return Point{Offered: rate, Rate: rate, Calls: rate / perBatch, Syncs: rate / perBatch, ServerCPU: 0.02 + rate*(10e-6+200e-6/perBatch)}
	}
	idle := 0.02
	points := []Point{point(1000, 2), point(4000, 5)}
	const spare = 1*0.95 - 0.02 // cores for claims at the default utilization
	for _, tt := range []struct {
		name        string
		assume      Assumption
		basis       Basis
		rate        float64
		perBatch    float64
		measured    bool // there are enough points to measure the error; otherwise it is assumed to be 15 %
		extraPoints []Point
	}{
		{"full batches", Assumption{Idle: &idle, ClaimsPerBatchMax: 100}, BasisFull, spare / 12e-6, 100, false, nil},
		// The rate x solves x·(10 µs + 200 µs / (1 + x·1 ms)) = 0.93, or 1e-8·x² − 720e-6·x − 0.93 = 0.
		{"batches grow with the rate", Assumption{Idle: &idle}, BasisGathered, (720e-6 + math.Sqrt(720e-6*720e-6+4*1e-8*0.93)) / 2e-8, 1 + 1e-3*73_269, false, nil},
		{"rest as a point", Assumption{ClaimsPerBatchMax: 100}, BasisFull, spare / 12e-6, 100, false, []Point{{ServerCPU: 0.02}}},
		{"more points", Assumption{ClaimsPerBatchMax: 100}, BasisFull, spare / 12e-6, 100, true, []Point{point(2000, 3), point(500, 1.5)}},
		{"by syncs", Assumption{Idle: &idle, By: BatchSyncs, ClaimsPerBatchMax: 100}, BasisFull, spare / 12e-6, 100, false, nil},
		{"half as busy", Assumption{Idle: &idle, Utilisation: 0.5, ClaimsPerBatchMax: 100}, BasisFull, 0.48 / 12e-6, 100, false, nil},
		{"four cores", Assumption{Idle: &idle, Cores: 4, ClaimsPerBatchMax: 100}, BasisFull, 3.78 / 12e-6, 100, false, nil},
	} {
		if tt.assume.Cores == 0 {
			tt.assume.Cores = 1
		}
		p, err := Predict(append(append([]Point(nil), points...), tt.extraPoints...), tt.assume)
		if err != nil {
			t.Fatalf("%s: %v", tt.name, err)
		}
		wantNear(t, tt.name+": rate", p.Rate, tt.rate, 1e-6)
		wantNear(t, tt.name+": claims per batch", p.ClaimsPerBatch, tt.perBatch, 1e-4)
		wantNear(t, tt.name+": extrapolated", p.Extrapolated, tt.rate/4000, 1e-6)
		if p.Basis != tt.basis || p.Measured != tt.measured {
			t.Errorf("%s: basis %s, measured %v; want %s, %v", tt.name, p.Basis, p.Measured, tt.basis, tt.measured)
		}
		// Held is the rate if batches stay at the largest measured size, 5 claims: 10 + 200/5 = 50 µs each.
		wantNear(t, tt.name+": held", p.Held, (tt.assume.Cores*p.Assumption.Utilisation-0.02)/50e-6, 1e-6)
		if !tt.measured {
			wantNear(t, tt.name+": high", p.High, 1.15*p.Rate, 1e-9)
			wantNear(t, tt.name+": low", p.Low, min(p.Held, 0.85*p.Rate), 1e-9)
		}
		wantNear(t, tt.name+": cores", p.Cost.Idle+p.Rate*(p.Cost.Claim+p.Cost.Batch/p.ClaimsPerBatch), tt.assume.Cores*p.Assumption.Utilisation, 1e-6)
	}
}

// Predict then assumes that batches do not grow (BasisHeld), and notes why. Calls is batches per
// second. Each rate is 0.95 cores divided by the fitted cost per claim, such as 100 µs in the first case.
func TestPredictNotesWhenClaimAndBatchCostsAreInseparable(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name   string
		points []Point
		rate   float64
		note   string
	}{
		{"batches of one size", []Point{{Rate: 1000, Calls: 100, ServerCPU: 0.1}, {Rate: 2000, Calls: 200, ServerCPU: 0.2}}, 9500, "cannot separate"},
		{"all cost is per batch", []Point{{Rate: 1000, Calls: 100, ServerCPU: 0.1}, {Rate: 3000, Calls: 200, ServerCPU: 0.2}}, 0.95 / 1e-3 * 15, "cannot separate"},
		{"cost grows faster than claims", []Point{{Rate: 1000, Calls: 300, ServerCPU: 0.1}, {Rate: 2000, Calls: 350, ServerCPU: 0.3}}, 0.95 * 5e6 / (1000*0.1 + 2000*0.3), "cannot separate"},
		{"no batches", []Point{{Rate: 1000, ServerCPU: 0.1}, {Rate: 2000, ServerCPU: 0.2}}, 9500, "were not measured"},
	} {
		p, err := Predict(tt.points, Assumption{Cores: 1, ClaimsPerBatchMax: 1000})
		if err != nil {
			t.Fatalf("%s: %v", tt.name, err)
		}
		wantNear(t, tt.name, p.Rate, tt.rate, 1e-6)
		if p.Cost.Split || p.Basis != BasisHeld || !strings.Contains(strings.Join(p.Notes, "\n"), tt.note) {
			t.Errorf("%s: prediction = %+v, want unsplit costs, BasisHeld and a note with %q", tt.name, p, tt.note)
		}
	}
	p, err := Predict([]Point{{Rate: 100, Calls: 90, ServerCPU: 0.1}, {Rate: 200, Calls: 150, ServerCPU: 0.18}}, Assumption{Cores: 10, ClaimsPerBatchMax: 1000})
	if err != nil {
		t.Fatal(err)
	}
	notes := strings.Join(p.Notes, "\n")
	for _, want := range []string{"assumed, not measured", "idle CPU", "largest measured batch", "highest measured rate"} {
		if !strings.Contains(notes, want) {
			t.Errorf("notes %q do not contain %q", notes, want)
		}
	}
}

func TestNoisyCostFitAdvisesMoreMeasurements(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		noise    float64
		wantNote bool
	}{{0.001, false}, {0.05, true}} {
		var points []Point
		for i, sign := range []float64{0, 1, -1, -1, 1} {
			rate := 2000 * float64(i)
			perBatch := 1 + 0.5e-3*rate
			points = append(points, Point{Rate: rate, Calls: rate / perBatch, ServerCPU: 0.05 + rate*(20e-6+200e-6/perBatch) + tt.noise*sign})
		}
		p, err := Predict(points, Assumption{Cores: 1, ClaimsPerBatchMax: 10})
		if err != nil || !p.Cost.Split {
			t.Fatalf("Predict = %+v, %v; want separate claim and batch costs", p, err)
		}
		if hasNote := strings.Contains(strings.Join(p.Notes, "\n"), "measure more windows"); hasNote != tt.wantNote {
			t.Errorf("noise %v: notes = %q, want the advice to measure more: %v", tt.noise, p.Notes, tt.wantNote)
		}
	}
}

func TestPredictRejectsInvalidPointsAndAssumptions(t *testing.T) {
	t.Parallel()
	valid := []Point{{Rate: 1000, Calls: 500, ServerCPU: 0.1}, {Rate: 2000, Calls: 600, ServerCPU: 0.2}}
	negativeIdle, excessiveIdle := -1.0, 0.96
	for _, tt := range []struct {
		points   []Point
		assume   Assumption
		settings []string
	}{
		{valid, Assumption{}, []string{"cores"}},
		{valid, Assumption{Cores: nan, Utilisation: 1.1, Spread: 1, ClaimsPerBatchMax: inf}, []string{"cores", "utilisation", "spread", "claims_per_batch_max"}},
		{valid, Assumption{Cores: 1, ClaimsPerBatchMax: 3}, []string{"claims_per_batch_max"}},
		{valid, Assumption{Cores: 1, By: "moons"}, []string{"by"}},
		{valid, Assumption{Cores: 1, By: BatchSyncs}, []string{"points"}},
		{valid, Assumption{Cores: 1, Idle: &negativeIdle}, []string{"idle"}},
		{[]Point{{Rate: 1000, ServerCPU: 0.97}, {Rate: 2000, ServerCPU: 0.98}}, Assumption{Cores: 1, Idle: &excessiveIdle}, []string{"cores"}},
		{nil, Assumption{Cores: 1}, []string{"points"}},
		{[]Point{{ServerCPU: 1}}, Assumption{Cores: 1}, []string{"points"}},
		{[]Point{{Rate: 10}, {Rate: 20}}, Assumption{Cores: 1}, []string{"points"}},
		{[]Point{{Rate: 1000, ServerCPU: nan, Calls: -1}}, Assumption{Cores: 0}, []string{"cores", "points[0].server_cpu", "points[0].calls"}},
	} {
		_, err := Predict(tt.points, tt.assume)
		wantRejectedSettings(t, err, tt.settings...)
	}
}

// The interval is nominally 95 %. The test covers growing batches (a limit of 0) and full ones.
func TestPredictionIntervalUsuallyContainsTheTrueRate(t *testing.T) {
	t.Parallel()
	r := newRand(t)
	tries := rounds(600)
	for _, maxBatch := range []float64{0, 64} {
		covered := 0
		var rates, halves []float64
		for range tries {
			var points []Point
			for i := range 12 {
				rate := 2000 * float64(i%4)
				perBatch := 1 + 0.5e-3*rate
				points = append(points, Point{Rate: rate, Calls: rate / perBatch, ServerCPU: 0.05 + rate*(20e-6+200e-6/perBatch) + 0.001*r.NormFloat64()})
			}
			p, err := Predict(points, Assumption{Cores: 1, Utilisation: 1, ClaimsPerBatchMax: maxBatch})
			if err != nil {
				t.Fatal(err)
			}
			truth := 0.95 / (20e-6 + 200e-6/64)
			if maxBatch == 0 {
				truth = Gather{Least: 1, Seconds: 0.5e-3}.solve(20e-6, 200e-6, 0.95)
			}
			rates, halves = append(rates, p.Rate), append(halves, (p.High-p.Rate)*(p.High-p.Rate))
			// Low is never above Held, so the interval can extend further down than up.
			if p.Measured && p.Low <= truth && truth <= p.High {
				covered++
			}
		}
		// 12 points and 3 coefficients leave 9 degrees of freedom.
		wantNear(t, "half of the interval", math.Sqrt(mean(halves)), tQuantile(9)*deviation(rates), 0.2)
		if share := float64(covered) / float64(tries); share < 0.9 {
			t.Errorf("batch limit %v: %.1f %% of intervals contain the true rate, want at least 90 %%", maxBatch, 100*share)
		}
	}
}

func TestMoreCoresBatchSizeOrUtilizationNeverLowerTheRate(t *testing.T) {
	t.Parallel()
	r := newRand(t)
	for range rounds(500) {
		s := simulatedServer{batchCost: 1e-3 * r.Float64(), claimCost: 1e-5 * r.Float64(), idle: 0.1 * r.Float64()}
		var points []Point
		for range 2 + r.IntN(4) {
			rate := 100 + 5000*r.Float64()
			perBatch := 1 + rate*1e-3*r.Float64()
			points = append(points, Point{Rate: rate, Calls: rate / perBatch, ServerCPU: s.idle + rate*(s.claimCost+s.batchCost/perBatch)})
		}
		a := Assumption{Cores: 8, ClaimsPerBatchMax: 100, Utilisation: 0.5}
		predictRate := func(a Assumption) float64 {
			p, err := Predict(points, a)
			if err != nil {
				t.Fatal(err)
			}
			if want := fmt.Sprintf("= %.0f claims/s", p.Rate); !strings.Contains(p.Arithmetic(), want) {
				t.Fatalf("%q, want %q", p.Arithmetic(), want)
			}
			return p.Rate
		}
		before := predictRate(a)
		for _, more := range []Assumption{{Cores: 9, ClaimsPerBatchMax: 100, Utilisation: 0.5}, {Cores: 8, ClaimsPerBatchMax: 101, Utilisation: 0.5}, {Cores: 8, ClaimsPerBatchMax: 100, Utilisation: 0.6}} {
			if after := predictRate(more); after < before {
				t.Fatalf("rate %v for %+v is below rate %v for %+v; points %+v", after, more, before, a, points)
			}
		}
	}
}
