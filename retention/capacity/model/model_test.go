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
	"github.com/warifu/warifu/storage/storagetest/testseed"
)

// near allows a share of what is wanted.
func near(t *testing.T, what string, got, want, share float64) {
	t.Helper()
	if !(math.Abs(got-want) <= share*math.Abs(want)) {
		t.Errorf("%s: %v, want %v within %v", what, got, want, share)
	}
}

// refused checks that err names every setting, each in a *size.SettingError.
func refused(t *testing.T, err error, settings ...string) {
	t.Helper()
	var one *size.SettingError
	if !errors.As(err, &one) {
		t.Fatalf("%v is no setting's error", err)
	}
	for _, s := range settings {
		if !strings.Contains("\n"+err.Error(), "\n"+s+": ") {
			t.Errorf("%q does not name %s", err, s)
		}
	}
}

// random prints its seed.
func random(t *testing.T) *rand.Rand {
	t.Helper()
	seed := testseed.New(t)
	return rand.New(rand.NewPCG(seed, 1))
}

// rounds is how often something random is tried: so many times here, and twenty
// times that where nobody waits for it.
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

func TestCheckSaysAllAtOnce(t *testing.T) {
	t.Parallel()
	for _, v := range []float64{nan, inf, -inf, -1, 2e9, 0.99e-6} {
		refused(t, Check([]Point{{}, {Offered: v, Rate: v, ServerCPU: v, GeneratorCPU: v, Calls: v, Syncs: v, P50: -1, P99: -2}}),
			"points[1].offered", "points[1].rate", "points[1].server_cpu", "points[1].generator_cpu", "points[1].calls", "points[1].syncs", "points[1].p50", "points[1].p99")
	}
	refused(t, Check([]Point{{P50: 2, P99: 1}}), "points[0].p99")
	refused(t, Check([]Point{{P99: latencyMax + 1}}), "points[0].p99")
	refused(t, Check(make([]Point, pointsMax+1)), "points")
	if err := Check([]Point{{Offered: rateMax, Rate: rateMax, P50: 1, P99: latencyMax, ServerCPU: coresMax}}); err != nil {
		t.Error("at the limits:", err)
	}
}

// TestNothingIsInfinite: whatever points come in, answers are errors or finite
// numbers, which JSON can hold.
func TestNothingIsInfinite(t *testing.T) {
	t.Parallel()
	r := random(t)
	draw := func() float64 {
		return []float64{0, 1, 1e-300, 1e-9, rateMax, r.Float64() * 1e5, r.Float64(), nan, -1}[min(r.IntN(12), 8)%9]
	}
	plain := func() float64 { return []float64{0, 1, r.Float64() * 1e5, r.Float64(), r.Float64() * 10}[r.IntN(5)] }
	answered := 0
	for range rounds(600) {
		number := plain
		if r.IntN(4) == 0 {
			number = draw
		}
		points := make([]Point, r.IntN(5))
		loads := make([]Load, len(points))
		samples := make([]Sample, len(points))
		for i := range points {
			p50 := time.Duration(r.IntN(1e9))
			points[i] = Point{Offered: number(), Rate: number(), P50: p50, P99: p50 * 3, ServerCPU: number() / 1e3, Calls: number(), Syncs: number()}
			loads[i], samples[i] = Load{1 + number(), number()}, Sample{number(), number(), r.IntN(2) == 0}
		}
		show := func(what string, v any, err error) {
			if err != nil {
				return
			}
			answered++
			if _, err := json.Marshal(v); err != nil {
				t.Fatalf("%s of %+v %+v: %v", what, points, loads, err)
			}
		}
		line, err := Linear(points)
		show("line", line, err)
		line, err = LinearFrom(number(), points)
		show("line from rest", line, err)
		u, err := FitUSL(loads)
		show("law", u, err)
		k, err := FindKnee(points, Rule{P50Times: 3})
		show("knee", k, err)
		p, err := Predict(points, Assumption{Cores: number(), ClaimsPerBatchMax: number() * float64(r.IntN(2))})
		show("prediction", p, err)
		if err == nil && !(p.Low <= p.Rate && p.Rate <= p.High && p.Rate > 0) {
			t.Fatalf("%v is not within %v and %v: %+v", p.Rate, p.Low, p.High, points)
		}
		g, err := FitGrowth(samples)
		show("growth", g, err)
		if err == nil {
			s, err := g.At(r.Int64N(1e9), 0)
			show("stored", s, err)
		}
	}
	if answered < 600 {
		t.Errorf("only %d answers: nearly all was refused", answered)
	}
}
