//go:build !race

package model

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// The knee is the highest rate that a server sustains. By default, a load stage keeps up
// if it achieves 95% of the offered rate with a p99 of at most 1 s. If throughput fails, the estimate
// is the highest achieved rate. If latency fails, it is interpolated between the two stages.
func TestKneeIsEstimatedBetweenTheLastGoodAndFirstFailedStage(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	stage := func(offered, rate float64, p50, p99 time.Duration) Point {
		return Point{Offered: offered, Rate: rate, P50: p50, P99: p99}
	}
	low, mid := stage(1000, 1000, 2*ms, 10*ms), stage(2000, 1998, 3*ms, 20*ms)
	for _, tt := range []struct {
		name       string
		points     []Point
		rule       Rule
		last, miss float64 // offered rates of the last good and the first failed stage; 0 for none
		rate       float64 // the estimated knee
		why        string  // part of the reason for the failed stage
		blips      int     // failed stages below a good one
	}{
		{"not reached", []Point{low, mid}, Rule{}, 2000, 0, 1998, "", 0},
		{"order does not matter", []Point{mid, low}, Rule{}, 2000, 0, 1998, "", 0},
		{"throughput", []Point{low, mid, stage(4000, 2800, 500*ms, 900*ms)}, Rule{}, 2000, 4000, 2800, "70.0 % of 4000/s", 0},
		{"exactly 95% achieved", []Point{low, stage(2000, 1900, 3*ms, 20*ms)}, Rule{}, 2000, 0, 1900, "", 0},
		{"just under 95% achieved", []Point{low, stage(2000, 1899, 3*ms, 20*ms)}, Rule{}, 1000, 2000, 1899, "got a response", 0},
		{"latency at its limit", []Point{low, stage(2000, 2000, 3*ms, time.Second)}, Rule{}, 2000, 0, 2000, "", 0},
		// On a log scale, the 1 s limit is halfway from 10 ms to 100 s, so the knee is halfway too.
		{"latency", []Point{low, stage(3000, 2990, 3*ms, 100*time.Second)}, Rule{}, 1000, 3000, 2000, "intended p99 was 1m40s", 0},
		{"both limits: the lower estimate wins", []Point{low, stage(3000, 2000, 3*ms, 100*time.Second)}, Rule{}, 1000, 3000, 2000, "", 0},
		{"throughput collapses under overload", []Point{low, mid, stage(3000, 2700, 3*ms, 20*ms), stage(6000, 1500, 3*ms, 20*ms)}, Rule{}, 2000, 3000, 2700, "", 0},
		{"p50 is ignored by default", []Point{low, stage(2000, 2000, 100*ms, 200*ms)}, Rule{}, 2000, 0, 2000, "", 0},
		// The limit is 10 times the lowest stage's p50. On a log scale, 20 ms is halfway from 2 to 200 ms.
		{"p50", []Point{low, stage(3000, 3000, 200*ms, 200*ms)}, Rule{P50Times: 10}, 1000, 3000, 2000, "100.0 times", 0},
		{"custom achieved fraction", []Point{low, stage(2000, 1500, 3*ms, 20*ms)}, Rule{Achieved: 0.75}, 2000, 0, 1500, "", 0},
		{"custom p99", []Point{low, mid}, Rule{P99: 20*ms - 1}, 1000, 2000, 1997, "", 0},
		{"a blip", []Point{low, stage(1500, 1000, 2*ms, 10*ms), mid}, Rule{}, 2000, 0, 1998, "", 1},
		{"none keeps up", []Point{stage(1000, 500, 2*ms, 10*ms), stage(2000, 500, 2*ms, 10*ms)}, Rule{}, 0, 1000, 0, "50.0 %", 0},
		{"the idle point is not a stage", []Point{{ServerCPU: 0.1}, low}, Rule{}, 1000, 0, 1000, "", 0},
	} {
		given := slices.Clone(tt.points)
		k, err := FindKnee(tt.points, tt.rule)
		if err != nil {
			t.Fatalf("%s: %v", tt.name, err)
		}
		offered := func(p *Point) float64 {
			if p == nil {
				return 0
			}
			return p.Offered
		}
		if offered(k.Last) != tt.last || offered(k.Miss) != tt.miss || k.Reached != (tt.miss > 0) || len(k.Blips) != tt.blips || k.Low != tt.last || k.High != tt.miss {
			t.Errorf("%s: knee = %+v, want it between %v and %v with %d blips", tt.name, k, tt.last, tt.miss, tt.blips)
		}
		wantNear(t, tt.name, k.Rate, tt.rate, 1e-3)
		if !strings.Contains(strings.Join(k.Why, "; "), tt.why) || (len(k.Why) > 0) != k.Reached {
			t.Errorf("%s: %q, want %q", tt.name, k.Why, tt.why)
		}
		if !slices.Equal(given, tt.points) {
			t.Errorf("%s: the caller's points were sorted", tt.name)
		}
	}
}

func TestFindKneeRejectsInvalidRulesAndPoints(t *testing.T) {
	t.Parallel()
	_, err := FindKnee([]Point{{}, {Rate: -1}}, Rule{Achieved: nan, P99: -1, P50Times: 0.5})
	wantRejectedSettings(t, err, "achieved", "p99", "p50_times", "points", "points[1].rate")
	_, err = FindKnee([]Point{{Offered: 1}}, Rule{Achieved: 1.01, P50Times: nan})
	wantRejectedSettings(t, err, "achieved", "p50_times")
}

// The estimate is at least the last good stage's rate, and at most the highest achieved rate.
func TestKneeOfRandomStagesStaysWithinItsBounds(t *testing.T) {
	t.Parallel()
	r := newRand(t)
	reached := 0
	for range rounds(2000) {
		var points []Point
		for range 1 + r.IntN(8) {
			offered := 1 + 1000*r.Float64()
			p50 := time.Duration(1 + r.IntN(1e6))
			points = append(points, Point{Offered: offered, Rate: offered * (0.8 + 0.2*r.Float64()), P50: p50, P99: p50 + time.Duration(r.IntN(2e6))})
		}
		rule := Rule{Achieved: 0.85, P99: 2 * time.Millisecond, P50Times: 5}
		k, err := FindKnee(points, rule)
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range points {
			kept := p.Rate >= 0.85*p.Offered && p.P99 <= rule.P99
			if k.Last != nil && p.Offered > k.Last.Offered && k.Miss.Offered > p.Offered || kept && k.Last == nil && k.Miss.P50 < 5 {
				t.Fatalf("stage %+v was skipped between the last good stage %+v and the first failed stage %+v", p, k.Last, k.Miss)
			}
		}
		if k.Last == nil || k.Miss == nil {
			continue
		}
		reached++
		if k.Rate < k.Last.Rate*(1-1e-9) || k.Rate > k.Capacity || k.Rate > k.High {
			t.Fatalf("knee = %v, want at least %v and at most %v and %v; stages %+v", k.Rate, k.Last.Rate, k.Capacity, k.High, points)
		}
	}
	if reached < 200 {
		t.Errorf("only %d runs had a knee, want at least 200", reached)
	}
}
