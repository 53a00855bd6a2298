//go:build !race

package model

import (
	"fmt"
	"math"
	"testing"
)

// sparcCenter is the SPEC SDM91 benchmark on a Sun SPARCcenter 2000 (October
// 1994), users against scripts per hour, as Gunther uses it in "Guerrilla
// Capacity Planning". TestPublishedUSL holds it against published fits.
var sparcCenter = []Load{{1, 64.9}, {18, 995.9}, {36, 1652.4}, {72, 1853.2}, {108, 1828.9}, {144, 1775.0}, {216, 1702.2}}

// TestPublishedUSL: coefficients, errors, residuals and peak are those that the R
// package usl 3.0 by Gunther and Möding prints for this data in its README and
// in tests/residuals.Rout.save. It names λ, σ, κ gamma, alpha, beta.
func TestPublishedUSL(t *testing.T) {
	t.Parallel()
	u, err := FitUSL(sparcCenter)
	if err != nil {
		t.Fatal(err)
	}
	const digits = 5e-4
	near(t, "λ", u.Lambda, 89.9952330, 1e-6)
	near(t, "σ", u.Sigma, 0.0277285, 1e-5)
	near(t, "κ", u.Kappa, 0.0001044, digits)
	near(t, "error of λ", u.LambdaError, 14.2134894, 1e-5)
	near(t, "error of σ", u.SigmaError, 0.0091217, 1e-5)
	near(t, "error of κ", u.KappaError, 0.0000199, 3e-3)
	near(t, "spread", u.Spread, 82.8, 1e-3)
	near(t, "N*", u.Peak.N, 96.52, 1e-4)
	near(t, "X(N*)", u.Peak.X, 1884, digits)
	near(t, "limit", u.Limit, 3246, digits)
	for i, want := range []float64{-25.10, -81.66, 111.09, 3.05, -49.99, -46.60, 56.00} {
		near(t, "residual", u.Residuals[i], want, 2e-3)
	}
	if u.Freedom != 4 || !u.Determined {
		t.Errorf("%d degrees of freedom, want 4", u.Freedom)
	}
}

func TestUSLRefuses(t *testing.T) {
	t.Parallel()
	_, err := FitUSL([]Load{{1, 10}, {2, 18}, {2, 19}})
	refused(t, err, "loads")
	_, err = FitUSL([]Load{{0.5, 10}, {2, 0}, {inf, nan}})
	refused(t, err, "loads[0].n", "loads[1].x", "loads[2].n", "loads[2].x")
}

func TestThreeLoadsSayNothingOfErrors(t *testing.T) {
	t.Parallel()
	truth := USL{Lambda: 1000, Sigma: 0.05, Kappa: 0.002}
	u, err := FitUSL([]Load{{1, truth.At(1)}, {8, truth.At(8)}, {32, truth.At(32)}})
	if err != nil {
		t.Fatal(err)
	}
	near(t, "σ", u.Sigma, 0.05, 1e-6)
	if u.Determined || u.Freedom != 0 || u.Spread != 0 || u.Peak.NError != 0 {
		t.Errorf("%+v claims to know its error", u)
	}
}

// TestUSLAtItsBounds: what noise would make negative is 0, and no peak is made up.
func TestUSLAtItsBounds(t *testing.T) {
	t.Parallel()
	of := func(u USL) (loads []Load) {
		for n := 1.0; n <= 64; n *= 2 {
			loads = append(loads, Load{n, u.At(n)})
		}
		return loads
	}
	for _, tt := range []struct {
		name         string
		loads        []Load
		sigma, kappa float64
		peak, limit  float64 // 0: none
	}{
		{"linear", of(USL{Lambda: 7}), 0, 0, 0, 0},
		{"contention alone", of(USL{Lambda: 7, Sigma: 0.1}), 0.1, 0, 0, 70},
		{"coherency alone", of(USL{Lambda: 7, Kappa: 0.01}), 0, 0.01, 10, 0},
		{"better than linear", []Load{{1, 10}, {2, 25}, {4, 55}, {8, 120}}, 0, 0, 0, 0},
		{"one at a time, and quarrelling", of(USL{Lambda: 7, Sigma: 1.5, Kappa: 0.01}), 1.5, 0.01, 1, 7 / 1.5},
	} {
		u, err := FitUSL(tt.loads)
		if err != nil {
			t.Fatal(err)
		}
		if math.Abs(u.Sigma-tt.sigma) > 1e-6 || math.Abs(u.Kappa-tt.kappa) > 1e-6 {
			t.Errorf("%s: %+v", tt.name, u)
		}
		if peak := u.Peak; (peak != nil) != (tt.peak > 0) || peak != nil && math.Abs(peak.N-tt.peak) > 1e-3 {
			t.Errorf("%s: peak %+v, want %v", tt.name, peak, tt.peak)
		}
		if math.Abs(u.Limit-tt.limit) > 1e-3*tt.limit && (tt.limit > 0 || u.Sigma > 0) {
			t.Errorf("%s: limit %v, want %v", tt.name, u.Limit, tt.limit)
		}
	}
}

// TestUSLFindsWhatMadeTheLoads: from noisy loads, in any order, the coefficients
// are within four of their errors; and no other near them fits better.
func TestUSLFindsWhatMadeTheLoads(t *testing.T) {
	t.Parallel()
	r := random(t)
	laws := rounds(200) // enough fits that chance alone does not miss the threshold
	within := 0
	for range laws {
		truth := USL{Lambda: math.Exp(12 * r.Float64()), Sigma: 0.01 + 0.2*r.Float64(), Kappa: math.Exp(-9 + 3*r.Float64())}
		var loads []Load
		for n := 1.0; n <= 128; n *= 1.7 {
			loads = append(loads, Load{n, truth.At(n) * (1 + 0.01*r.NormFloat64())})
		}
		r.Shuffle(len(loads), func(i, j int) { loads[i], loads[j] = loads[j], loads[i] })
		u, err := FitUSL(loads)
		if err != nil {
			t.Fatal(err)
		}
		if math.Abs(u.Sigma-truth.Sigma) < 4*u.SigmaError && math.Abs(u.Kappa-truth.Kappa) < 4*u.KappaError && math.Abs(u.Lambda-truth.Lambda) < 4*u.LambdaError {
			within++
		}
		least := squaresOf(&u, loads)
		for _, other := range []USL{
			{Lambda: u.Lambda * 1.001, Sigma: u.Sigma, Kappa: u.Kappa}, {Lambda: u.Lambda * 0.999, Sigma: u.Sigma, Kappa: u.Kappa},
			{Lambda: u.Lambda, Sigma: u.Sigma*1.001 + 1e-7, Kappa: u.Kappa}, {Lambda: u.Lambda, Sigma: u.Sigma * 0.999, Kappa: u.Kappa},
			{Lambda: u.Lambda, Sigma: u.Sigma, Kappa: u.Kappa*1.001 + 1e-9}, {Lambda: u.Lambda, Sigma: u.Sigma, Kappa: u.Kappa * 0.999},
		} {
			if squaresOf(&other, loads) < least*(1-1e-9) {
				t.Fatalf("%+v fits %v better than %+v", other, loads, u)
			}
		}
	}
	if within < laws*9/10 {
		t.Errorf("the truth was within four errors %d times of %d", within, laws)
	}
}

// TestPeakError: the peaks of many runs of one system are as far apart as the
// error of each of them says, where contention is weak and where it is not.
func TestPeakError(t *testing.T) {
	t.Parallel()
	r := random(t)
	for _, truth := range []USL{{Lambda: 1000, Sigma: 0.03, Kappa: 0.0005}, {Lambda: 1000, Sigma: 0.95, Kappa: 0.0005}} {
		var peaks, variances []float64
		noise := truth.At(20) * (1 - truth.Sigma) / 300
		for range rounds(150) {
			var loads []Load
			for n := 1.0; n <= 128; n *= 1.4 {
				loads = append(loads, Load{n, truth.At(n) + noise*r.NormFloat64()})
			}
			u, err := FitUSL(loads)
			if err != nil || u.Peak == nil {
				t.Fatalf("%+v, %v", u, err)
			}
			peaks, variances = append(peaks, u.Peak.N), append(variances, u.Peak.NError*u.Peak.NError)
		}
		near(t, "N*", mean(peaks), math.Sqrt((1-truth.Sigma)/truth.Kappa), 0.02)
		near(t, "its error", math.Sqrt(mean(variances)), deviation(peaks), 0.3)
	}
}

func squaresOf(u *USL, loads []Load) (sum float64) {
	for _, l := range loads {
		sum += (l.X - u.At(l.N)) * (l.X - u.At(l.N))
	}
	return sum
}

// TestUSLOfNoise: loads that follow no law at all have an answer, which is finite
// and no worse than an average.
func TestUSLOfNoise(t *testing.T) {
	t.Parallel()
	r := random(t)
	for range rounds(60) {
		var loads []Load
		for n := range 3 + r.IntN(6) {
			loads = append(loads, Load{float64(n + 1), 1 + 1000*r.Float64()})
		}
		u, err := FitUSL(loads)
		if err != nil {
			t.Fatal(err)
		}
		linear, law := 0.0, 0.0
		for _, l := range loads {
			linear, law = linear+l.N*l.X, law+l.N*l.N
		}
		straight := USL{Lambda: linear / law}
		if !(u.Lambda > 0 && u.Sigma >= 0 && u.Kappa >= 0) || squaresOf(&u, loads) > squaresOf(&straight, loads)*(1+1e-9) {
			t.Fatalf("%s for %v", fmt.Sprintf("%+v", u), loads)
		}
	}
}
