//go:build !race

package model

import (
	"math"
	"slices"
	"testing"
)

// The data and results are the first set in F. Anscombe, "Graphs in Statistical
// Analysis", The American Statistician 27(1), 1973.
func TestLinearFitMatchesAnscombesPublishedResults(t *testing.T) {
	t.Parallel()
	x := []float64{10, 8, 13, 9, 11, 14, 6, 4, 12, 7, 5}
	y := []float64{8.04, 6.95, 7.58, 8.81, 8.33, 9.96, 7.24, 4.26, 10.84, 4.82, 5.68}
	points := make([]Point, len(x))
	for i := range x {
		points[i] = Point{Rate: x[i], ServerCPU: y[i], GeneratorCPU: 2 * y[i]}
	}
	l, err := Linear(points)
	if err != nil {
		t.Fatal(err)
	}
	wantNear(t, "intercept", l.Intercept, 3.0, 1e-3)
	wantNear(t, "slope", l.Slope, 0.5, 1e-3)
	wantNear(t, "R²", l.R2, 0.667, 1e-3)
	wantNear(t, "error of slope", l.SlopeError, 0.118, 2e-3)
	wantNear(t, "error of intercept", l.InterceptError, 1.125, 1e-3)
	wantNear(t, "residual sum of squares", l.Spread*l.Spread*9, 13.75, 1e-2)
	if l.Freedom != 9 || !l.Determined {
		t.Errorf("%d degrees of freedom, want 9", l.Freedom)
	}
	g, err := LinearGenerator(points)
	if err != nil {
		t.Fatal(err)
	}
	wantNear(t, "the generator's slope", g.Slope, 2*l.Slope, 1e-9)
}

func TestLineThroughTwoPointsHasNoErrorEstimate(t *testing.T) {
	t.Parallel()
	points := []Point{{Rate: 10_000, ServerCPU: 0.3}, {Rate: 20_000, ServerCPU: 0.5}}
	l, err := Linear(points)
	if err != nil {
		t.Fatal(err)
	}
	wantNear(t, "intercept", l.Intercept, 0.1, 1e-9)
	wantNear(t, "cost", l.MicrosecondsPerClaim(), 20, 1e-9)
	if _, _, ok := l.Interval(40_000); ok || l.Determined || l.Freedom != 0 || l.Spread != 0 || l.SlopeError != 0 {
		t.Errorf("line = %+v, want no error estimate and no interval", l)
	}
	// With the intercept fixed at 0.02 idle cores, the slope is Σx(y−0.02)/Σx².
	l, err = LinearFrom(0.02, points)
	if err != nil {
		t.Fatal(err)
	}
	wantNear(t, "cost from rest", l.MicrosecondsPerClaim(), (1e4*0.28+2e4*0.48)/5e8*1e6, 1e-9)
	if !l.Determined || l.Freedom != 1 || l.Intercept != 0.02 || l.InterceptError != 0 {
		t.Errorf("line = %+v, want 1 degree of freedom and an exact intercept of 0.02", l)
	}
	if _, err = LinearFrom(0.02, points[:1]); err != nil {
		t.Error("LinearFrom rejected a single point:", err)
	}
}

func TestLinearFitRejectsInvalidOrTooSimilarPoints(t *testing.T) {
	t.Parallel()
	_, err := Linear(nil)
	wantRejectedSettings(t, err, "points")
	_, err = Linear([]Point{{Rate: 5, ServerCPU: 1}, {Rate: 5, ServerCPU: 2}})
	wantRejectedSettings(t, err, "points")
	_, err = Linear([]Point{{Rate: 1e9}, {Rate: 1e9 - 1}})
	wantRejectedSettings(t, err, "points")
	_, err = LinearFrom(nan, []Point{{Rate: -1}})
	wantRejectedSettings(t, err, "idle", "points[0].rate")
	_, err = LinearFrom(0, []Point{{}})
	wantRejectedSettings(t, err, "points")
}

// A Line gives the cores in use as a function of claims per second.
func TestLineGivesTheRateThatSaturatesTheCores(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		line               Line
		cores, utilisation float64
		rate               float64
		ok                 bool
	}{
		{Line{Intercept: 0.1, Slope: 20e-6}, 2, 0.8, 75_000, true}, // (2 × 0.8 − 0.1) / 20 µs
		{Line{Intercept: 1.6, Slope: 20e-6}, 2, 0.8, 0, false},
		{Line{Intercept: 0.1, Slope: 0}, 2, 0.8, 0, false},
		{Line{Intercept: 0.1, Slope: -1}, 2, 0.8, 0, false},
	} {
		rate, ok := tt.line.FullAt(tt.cores, tt.utilisation)
		if ok != tt.ok || math.Abs(rate-tt.rate) > 1e-6 {
			t.Errorf("%+v: FullAt = %v, %v; want %v, %v", tt.line, rate, ok, tt.rate, tt.ok)
		}
		if _, ok := tt.line.ClaimsPerCore(); ok != (tt.line.Slope > 0) {
			t.Errorf("%+v: ClaimsPerCore ok = %v, want true only for a positive slope", tt.line, ok)
		}
	}
	// The server and the load generator share two cores: (2 − 0.1 − 0.3) / (20 + 12 µs) = 50,000/s.
	s, ok := Share(&Line{Intercept: 0.1, Slope: 20e-6}, &Line{Intercept: 0.3, Slope: 12e-6}, 2, 1)
	if !ok {
		t.Fatal("Share found no rate that saturates two cores")
	}
	wantNear(t, "shared rate", s.Rate, 50_000, 1e-9)
	wantNear(t, "server cores", s.Server, 1.1, 1e-9)
	wantNear(t, "generator cores", s.Generator, 0.9, 1e-9)
	if _, ok := Share(&Line{Intercept: 1, Slope: 1}, &Line{Intercept: 1}, 2, 1); ok {
		t.Error("Share returned a rate although idle use alone fills the cores")
	}
}

// The reported error of the slope must also match the spread of the fitted slopes.
func TestLineIntervalCovers95PercentOfNewPoints(t *testing.T) {
	t.Parallel()
	r := newRand(t)
	const spread = 0.01
	lines := rounds(1500)
	covered, coveredWithFixedIdle := 0, 0
	var slopes, errs []float64
	for range lines {
		next := func(rate float64) float64 { return 0.5 + 12e-6*rate + spread*r.NormFloat64() }
		var points []Point
		for rate := 10_000.0; rate <= 60_000; rate += 10_000 {
			points = append(points, Point{Rate: rate, ServerCPU: next(rate)})
		}
		l, err := Linear(points)
		if err != nil {
			t.Fatal(err)
		}
		slopes, errs = append(slopes, l.Slope), append(errs, l.SlopeError*l.SlopeError)
		if low, high, ok := l.Interval(120_000); ok {
			if y := next(120_000); low <= y && y <= high {
				covered++
			}
		}
		l, err = LinearFrom(0.5, points)
		if err != nil {
			t.Fatal(err)
		}
		if low, high, ok := l.Interval(120_000); ok {
			if y := next(120_000); low <= y && y <= high {
				coveredWithFixedIdle++
			}
		}
	}
	wantNear(t, "coverage", float64(covered)/float64(lines), 0.95, 0.03)
	wantNear(t, "coverage with a fixed intercept", float64(coveredWithFixedIdle)/float64(lines), 0.95, 0.03)
	wantNear(t, "slope", mean(slopes), 12e-6, 0.01)
	wantNear(t, "error of the slope", math.Sqrt(mean(errs)), deviation(slopes), 0.1)
}

func TestStudentTQuantileMatchesPublishedTables(t *testing.T) {
	t.Parallel()
	for freedom, want := range map[int]float64{1: 12.706, 4: 2.776, 10: 2.228, 11: 2.201, 15: 2.131, 16: 2.120, 20: 2.086, 30: 2.042, 60: 2.000, 120: 1.980, 1000: 1.962} {
		if got := tQuantile(freedom); math.Abs(got-want) > 0.001 {
			t.Errorf("tQuantile(%d) = %v, want %v", freedom, got, want)
		}
	}
}

// No coefficient is negative, and no allowed change to one improves the fit
// (the Karush-Kuhn-Tucker conditions).
func TestNonNegativeLeastSquaresFitIsOptimal(t *testing.T) {
	t.Parallel()
	r := newRand(t)
	for range rounds(1000) {
		columns := make([][]float64, 3)
		y := make([]float64, 5)
		for i := range columns {
			columns[i] = make([]float64, len(y))
		}
		for row := range y {
			y[row] = r.NormFloat64()
			for i := range columns {
				columns[i][row] = r.NormFloat64()
			}
		}
		f, ok := nonNegative(columns, y)
		if !ok { // no column correlates positively with y
			f = fit{coef: make([]float64, 3), residuals: y}
		}
		if slices.Min(f.coef) < 0 {
			t.Fatalf("coefficients = %v, want none negative", f.coef)
		}
		for i, c := range columns {
			// The fit adds a column only if it helps by more than rounding, hence the tolerance.
			if slope, tolerance := dot(c, f.residuals), 1e-4*math.Sqrt(dot(c, c)*dot(y, y)); slope > tolerance || f.coef[i] > 0 && slope < -tolerance {
				t.Fatalf("a small change to coefficient %d of %v improves the fit: gradient %v", i, f.coef, slope)
			}
		}
	}
}

func mean(v []float64) (m float64) {
	for _, x := range v {
		m += x / float64(len(v))
	}
	return m
}

func deviation(v []float64) float64 {
	m, s := mean(v), 0.0
	for _, x := range v {
		s += (x - m) * (x - m) / float64(len(v)-1)
	}
	return math.Sqrt(s)
}
