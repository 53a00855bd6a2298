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
	l, err := fitLine("points", "rates", x, y)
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
}

func TestLineThroughTwoPointsHasNoErrorEstimate(t *testing.T) {
	t.Parallel()
	l, err := fitLine("points", "rates", []float64{10_000, 20_000}, []float64{0.3, 0.5})
	if err != nil {
		t.Fatal(err)
	}
	wantNear(t, "intercept", l.Intercept, 0.1, 1e-9)
	wantNear(t, "slope", l.Slope, 20e-6, 1e-9)
	if l.Determined || l.Freedom != 0 || l.Spread != 0 || l.SlopeError != 0 {
		t.Errorf("line = %+v, want no error estimate", l)
	}
}

func TestLinearFitRejectsTooFewOrTooSimilarPoints(t *testing.T) {
	t.Parallel()
	for _, x := range [][]float64{nil, {5, 5}, {1e9, 1e9 - 1}} {
		_, err := fitLine("points", "rates", x, make([]float64, len(x)))
		wantRejectedSettings(t, err, "points")
	}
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
