//go:build !race

package model

import (
	"encoding/json"
	"errors"
	"math"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/retention/size"
	"github.com/warifu/warifu/sdk/go/shared/testseed"
)

// wantNear checks that got is within a relative tolerance of want.
func wantNear(t *testing.T, what string, got, want, tolerance float64) {
	t.Helper()
	if !(math.Abs(got-want) <= tolerance*math.Abs(want)) {
		t.Errorf("%s: %v, want %v within %v", what, got, want, tolerance)
	}
}

// wantRejectedSettings checks that err names every setting, each in a *size.SettingError.
func wantRejectedSettings(t *testing.T, err error, settings ...string) {
	t.Helper()
	if _, ok := errors.AsType[*size.SettingError](err); !ok {
		t.Fatalf("error = %v, want a SettingError", err)
	}
	for _, s := range settings {
		if !strings.Contains("\n"+err.Error(), "\n"+s+": ") {
			t.Errorf("%q does not name %s", err, s)
		}
	}
}

// newRand returns a generator and logs its seed.
func newRand(t *testing.T) *rand.Rand {
	t.Helper()
	seed := testseed.New(t)
	return rand.New(rand.NewPCG(seed, 1))
}

// rounds returns the number of random trials: n, or 20 times n in a soak run.
func rounds(n int) int {
	if os.Getenv("WARIFU_SOAK") != "" {
		return 20 * n
	}
	return n
}

var (
	nan = math.NaN()
	inf = math.Inf(1)
)

func TestCheckNamesEveryInvalidField(t *testing.T) {
	t.Parallel()
	for _, v := range []float64{nan, inf, -inf, -1, 2e9, 0.99e-6} {
		wantRejectedSettings(t, Check([]Point{{}, {Offered: v, Rate: v, ServerCPU: v, GeneratorCPU: v, Calls: v, Syncs: v, P50: -1, P99: -2}}),
			"points[1].offered", "points[1].rate", "points[1].server_cpu", "points[1].generator_cpu", "points[1].calls", "points[1].syncs", "points[1].p50", "points[1].p99")
	}
	wantRejectedSettings(t, Check([]Point{{P50: 2, P99: 1}}), "points[0].p99")
	wantRejectedSettings(t, Check([]Point{{P99: latencyMax + 1}}), "points[0].p99")
	wantRejectedSettings(t, Check(make([]Point, pointsMax+1)), "points")
	if err := Check([]Point{{Offered: rateMax, Rate: rateMax, P50: 1, P99: latencyMax, ServerCPU: coresMax}}); err != nil {
		t.Error("Check rejected values at the limits:", err)
	}
}

// json.Marshal is the check, because it rejects NaN and infinity.
func TestModelsReturnAnErrorOrFiniteNumbers(t *testing.T) {
	t.Parallel()
	r := newRand(t)
	extreme := func() float64 {
		return []float64{0, 1, 1e-300, 1e-9, rateMax, r.Float64() * 1e5, r.Float64(), nan, -1}[min(r.IntN(12), 8)%9]
	}
	plain := func() float64 { return []float64{0, 1, r.Float64() * 1e5, r.Float64(), r.Float64() * 10}[r.IntN(5)] }
	results := 0
	for range rounds(600) {
		number := plain
		if r.IntN(4) == 0 {
			number = extreme
		}
		points := make([]Point, r.IntN(5))
		samples := make([]Sample, len(points))
		for i := range points {
			p50 := time.Duration(r.IntN(1e9))
			points[i] = Point{Offered: number(), Rate: number(), P50: p50, P99: p50 * 3, ServerCPU: number() / 1e3, Calls: number(), Syncs: number()}
			samples[i] = Sample{number(), number(), r.IntN(2) == 0}
		}
		checkFinite := func(what string, v any, err error) {
			if err != nil {
				return
			}
			results++
			if _, err := json.Marshal(v); err != nil {
				t.Fatalf("%s of %+v %+v: %v", what, points, samples, err)
			}
		}
		p, err := Predict(points, Assumption{Cores: number(), ClaimsPerBatchMax: number() * float64(r.IntN(2))})
		checkFinite("prediction", p, err)
		if err == nil && !(p.Low <= p.Rate && p.Rate <= p.High && p.Rate > 0) {
			t.Fatalf("predicted rate = %v, want it positive and from %v to %v; points %+v", p.Rate, p.Low, p.High, points)
		}
		g, err := FitGrowth(samples)
		checkFinite("growth", g, err)
	}
	if results < 200 {
		t.Errorf("only %d calls returned a result, want at least 200", results)
	}
}
