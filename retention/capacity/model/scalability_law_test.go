//go:build !race

package model

import (
	"fmt"
	"math"
	"testing"
)

// The Universal Scalability Law (USL) gives throughput X at concurrency N as
// λN / (1 + σ(N−1) + κN(N−1)), where σ is contention and κ is coherency cost.

// sparcCenter is the SPEC SDM91 benchmark on a Sun SPARCcenter 2000 (October
// 1994), users against scripts per hour, as Gunther uses it in "Guerrilla
// Capacity Planning".
var sparcCenter = []Load{{1, 64.9}, {18, 995.9}, {36, 1652.4}, {72, 1853.2}, {108, 1828.9}, {144, 1775.0}, {216, 1702.2}}

// The expected values are those that the R package usl 3.0 by Gunther and Möding prints
// for this data, in its README and in tests/residuals.Rout.save. It calls λ, σ and κ
// gamma, alpha and beta.
func TestUSLFitMatchesPublishedResults(t *testing.T) {
	t.Parallel()
	u, err := FitUSL(sparcCenter)
	if err != nil {
		t.Fatal(err)
	}
	const digits = 5e-4
	wantNear(t, "λ", u.Lambda, 89.9952330, 1e-6)
	wantNear(t, "σ", u.Sigma, 0.0277285, 1e-5)
	wantNear(t, "κ", u.Kappa, 0.0001044, digits)
	wantNear(t, "error of λ", u.LambdaError, 14.2134894, 1e-5)
	wantNear(t, "error of σ", u.SigmaError, 0.0091217, 1e-5)
	wantNear(t, "error of κ", u.KappaError, 0.0000199, 3e-3)
	wantNear(t, "spread", u.Spread, 82.8, 1e-3)
	wantNear(t, "N*", u.Peak.N, 96.52, 1e-4)
	wantNear(t, "X(N*)", u.Peak.X, 1884, digits)
	wantNear(t, "limit", u.Limit, 3246, digits)
	for i, want := range []float64{-25.10, -81.66, 111.09, 3.05, -49.99, -46.60, 56.00} {
		wantNear(t, "residual", u.Residuals[i], want, 2e-3)
	}
	if u.Freedom != 4 || !u.Determined {
		t.Errorf("%d degrees of freedom, want 4", u.Freedom)
	}
}

func TestUSLFitRejectsInvalidOrTooFewLoads(t *testing.T) {
	t.Parallel()
	_, err := FitUSL([]Load{{1, 10}, {2, 18}, {2, 19}})
	wantRejectedSettings(t, err, "loads")
	_, err = FitUSL([]Load{{0.5, 10}, {2, 0}, {inf, nan}})
	wantRejectedSettings(t, err, "loads[0].n", "loads[1].x", "loads[2].n", "loads[2].x")
}

func TestUSLFitOfThreeLoadsHasNoErrorEstimate(t *testing.T) {
	t.Parallel()
	truth := USL{Lambda: 1000, Sigma: 0.05, Kappa: 0.002}
	u, err := FitUSL([]Load{{1, truth.At(1)}, {8, truth.At(8)}, {32, truth.At(32)}})
	if err != nil {
		t.Fatal(err)
	}
	wantNear(t, "σ", u.Sigma, 0.05, 1e-6)
	if u.Determined || u.Freedom != 0 || u.Spread != 0 || u.Peak.NError != 0 {
		t.Errorf("fit = %+v, want no error estimate", u)
	}
}

func TestUSLFitClampsCoefficientsAtZeroAndInventsNoPeak(t *testing.T) {
	t.Parallel()
	loadsOf := func(u USL) (loads []Load) {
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
		{"linear", loadsOf(USL{Lambda: 7}), 0, 0, 0, 0},
		{"contention alone", loadsOf(USL{Lambda: 7, Sigma: 0.1}), 0.1, 0, 0, 70},
		{"coherency alone", loadsOf(USL{Lambda: 7, Kappa: 0.01}), 0, 0.01, 10, 0},
		{"better than linear", []Load{{1, 10}, {2, 25}, {4, 55}, {8, 120}}, 0, 0, 0, 0},
		{"contention above 1 peaks at one user", loadsOf(USL{Lambda: 7, Sigma: 1.5, Kappa: 0.01}), 1.5, 0.01, 1, 7 / 1.5},
	} {
		u, err := FitUSL(tt.loads)
		if err != nil {
			t.Fatal(err)
		}
		if math.Abs(u.Sigma-tt.sigma) > 1e-6 || math.Abs(u.Kappa-tt.kappa) > 1e-6 {
			t.Errorf("%s: fit = %+v, want σ %v and κ %v", tt.name, u, tt.sigma, tt.kappa)
		}
		if peak := u.Peak; (peak != nil) != (tt.peak > 0) || peak != nil && math.Abs(peak.N-tt.peak) > 1e-3 {
			t.Errorf("%s: peak %+v, want %v", tt.name, peak, tt.peak)
		}
		if math.Abs(u.Limit-tt.limit) > 1e-3*tt.limit && (tt.limit > 0 || u.Sigma > 0) {
			t.Errorf("%s: limit %v, want %v", tt.name, u.Limit, tt.limit)
		}
	}
}

// The fitted coefficients must be within four standard errors of the true ones, and no
// nearby coefficients may fit better.
func TestUSLFitRecoversCoefficientsFromNoisyLoads(t *testing.T) {
	t.Parallel()
	r := newRand(t)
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
		least := squaredError(&u, loads)
		for _, other := range []USL{
			{Lambda: u.Lambda * 1.001, Sigma: u.Sigma, Kappa: u.Kappa}, {Lambda: u.Lambda * 0.999, Sigma: u.Sigma, Kappa: u.Kappa},
			{Lambda: u.Lambda, Sigma: u.Sigma*1.001 + 1e-7, Kappa: u.Kappa}, {Lambda: u.Lambda, Sigma: u.Sigma * 0.999, Kappa: u.Kappa},
			{Lambda: u.Lambda, Sigma: u.Sigma, Kappa: u.Kappa*1.001 + 1e-9}, {Lambda: u.Lambda, Sigma: u.Sigma, Kappa: u.Kappa * 0.999},
		} {
			if squaredError(&other, loads) < least*(1-1e-9) {
				t.Fatalf("%+v fits %v better than %+v", other, loads, u)
			}
		}
	}
	if within < laws*9/10 {
		t.Errorf("the truth was within four standard errors %d times of %d, want 90%%", within, laws)
	}
}

func TestPeakErrorMatchesTheSpreadOfRepeatedFits(t *testing.T) {
	t.Parallel()
	r := newRand(t)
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
				t.Fatalf("FitUSL = %+v, %v; want a peak", u, err)
			}
			peaks, variances = append(peaks, u.Peak.N), append(variances, u.Peak.NError*u.Peak.NError)
		}
		wantNear(t, "N*", mean(peaks), math.Sqrt((1-truth.Sigma)/truth.Kappa), 0.02)
		wantNear(t, "error of N*", math.Sqrt(mean(variances)), deviation(peaks), 0.3)
	}
}

func squaredError(u *USL, loads []Load) (sum float64) {
	for _, l := range loads {
		sum += (l.X - u.At(l.N)) * (l.X - u.At(l.N))
	}
	return sum
}

func TestUSLFitOfPureNoiseIsNoWorseThanAStraightLine(t *testing.T) {
	t.Parallel()
	r := newRand(t)
	for range rounds(60) {
		var loads []Load
		for n := range 3 + r.IntN(6) {
			loads = append(loads, Load{float64(n + 1), 1 + 1000*r.Float64()})
		}
		u, err := FitUSL(loads)
		if err != nil {
			t.Fatal(err)
		}
		sumNX, sumNN := 0.0, 0.0
		for _, l := range loads {
			sumNX, sumNN = sumNX+l.N*l.X, sumNN+l.N*l.N
		}
		straight := USL{Lambda: sumNX / sumNN}
		if !(u.Lambda > 0 && u.Sigma >= 0 && u.Kappa >= 0) || squaredError(&u, loads) > squaredError(&straight, loads)*(1+1e-9) {
			t.Fatalf("fit %s for %v has an invalid coefficient or is worse than a straight line", fmt.Sprintf("%+v", u), loads)
		}
	}
}
