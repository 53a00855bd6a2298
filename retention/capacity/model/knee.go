package model

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"
)

// Defaults of a Rule.
const (
	AchievedDefault = 0.95
	P99Default      = time.Second
)

// Rule defines when a stage of a load test passes. Each stage offers claims at one rate, and its
// result is a Point. Zero values select the defaults.
type Rule struct {
	// Achieved is the minimum fraction of offered claims that get a response. The default,
	// AchievedDefault, allows 5 % for noise and for claims still in flight when the stage ends.
	Achieved float64 `json:"achieved"`
	// P99 is the highest acceptable 99th-percentile latency. Default: P99Default.
	P99 time.Duration `json:"p99"`
	// P50Times, if set, limits a stage's median latency to this multiple of the median at the
	// lowest rate. It detects queueing on machines whose p99 is too noisy.
	P50Times float64 `json:"p50_times,omitempty"`
}

// Knee is the rate at which the server saturates. It lies between the highest-rate stage that
// passed the Rule and the next stage. The estimate assumes that throughput follows the offered rate
// up to a maximum (the Capacity field), and that latency grows exponentially between the two
// stages.
type Knee struct {
	Rule Rule `json:"rule"`
	// Last is the highest stage that passed, or nil.
	Last *Point `json:"last,omitempty"`
	// Miss is the first failed stage above Last, or nil.
	Miss *Point `json:"miss,omitempty"`
	// Why lists the limits that Miss violated.
	Why []string `json:"why,omitempty"`
	// Blips are the failed stages with a lower rate than Last. They count as noise, because a
	// higher rate passed.
	Blips []Point `json:"blips,omitempty"`
	// Reached is true if Miss is set.
	Reached bool `json:"reached"`
	// Rate is the estimated claims per second at the knee. It is a lower bound if Reached is false,
	// and 0 if no stage passed.
	Rate float64 `json:"rate"`
	// Low and High are the offered rates of Last and Miss, or 0 for a missing stage.
	Low  float64 `json:"low"`
	High float64 `json:"high"`
	// Capacity is the highest throughput of any stage.
	Capacity float64 `json:"capacity"`
}

// FindKnee locates the knee. It ignores points without an offered rate.
func FindKnee(points []Point, rule Rule) (Knee, error) {
	rule.Achieved = cmp.Or(rule.Achieved, AchievedDefault)
	rule.P99 = cmp.Or(rule.P99, P99Default)
	var errs settingErrors
	errs.require(rule.Achieved > 0 && rule.Achieved <= 1, "achieved", "%v must be above 0 and at most 1", rule.Achieved)
	errs.require(rule.P99 > 0 && rule.P99 <= latencyMax, "p99", "%v is not within 0-%v", rule.P99, latencyMax)
	errs.require(rule.P50Times == 0 || rule.P50Times > 1 && rule.P50Times <= rateMax, "p50_times",
		"%v must be above 1, or 0 to disable the check", rule.P50Times)
	stages := slices.DeleteFunc(slices.Clone(points), func(p Point) bool { return p.Offered == 0 })
	errs.require(len(stages) > 0, "points", "finding the knee requires a stage with an offered rate")
	if err := joinCheck(errs, points); err != nil {
		return Knee{}, err
	}
	slices.SortStableFunc(stages, func(a, b Point) int { return cmp.Compare(a.Offered, b.Offered) })
	return rule.find(stages), nil
}

// find requires stages sorted by offered rate.
func (r Rule) find(stages []Point) Knee {
	k := Knee{Rule: r}
	var missed []Point
	for i := range stages {
		k.Capacity = max(k.Capacity, stages[i].Rate)
		if len(r.misses(&stages[i], &stages[0])) > 0 {
			missed = append(missed, stages[i])
			continue
		}
		k.Last, k.Blips, missed = &stages[i], append(k.Blips, missed...), nil
	}
	if k.Last != nil {
		k.Low, k.Rate = k.Last.Offered, k.Last.Rate
	}
	if k.Reached = len(missed) > 0; k.Reached {
		k.Miss, k.High = &missed[0], missed[0].Offered
		k.Why = r.misses(k.Miss, &stages[0])
		if k.Last != nil {
			k.Rate = r.interpolate(&k, stages[0].P50)
		}
	}
	return k
}

// misses describes each limit that stage p violated.
func (r Rule) misses(p, lowest *Point) (why []string) {
	if p.Rate < r.Achieved*p.Offered {
		why = append(why, fmt.Sprintf("%.1f %% of %.0f/s got a response, below the required %.1f %%",
			100*p.Rate/p.Offered, p.Offered, 100*r.Achieved))
	}
	if p.P99 > r.P99 {
		why = append(why, fmt.Sprintf("intended p99 was %v, above the limit of %v", p.P99, r.P99))
	}
	if times := float64(p.P50) / float64(lowest.P50); r.P50Times > 0 && lowest.P50 > 0 && times > r.P50Times {
		why = append(why, fmt.Sprintf("intended p50 was %.1f times that of the lowest stage, above the limit of %.1f", times, r.P50Times))
	}
	return why
}

// interpolate estimates the lowest throughput between k.Last and k.Miss that violates one of the
// rule's limits.
func (r Rule) interpolate(k *Knee, lowest time.Duration) float64 {
	offered := k.High
	if k.Miss.Rate < r.Achieved*k.Miss.Offered {
		offered = min(offered, k.Capacity/r.Achieved)
	}
	offered = min(offered, k.crossing(k.Last.P99, k.Miss.P99, r.P99))
	if r.P50Times > 0 {
		offered = min(offered, k.crossing(k.Last.P50, k.Miss.P50, time.Duration(r.P50Times*float64(lowest))))
	}
	// Convert the offered rate to throughput, using Last's success ratio.
	return min(max(offered, k.Low)*k.Last.Rate/k.Last.Offered, k.Capacity)
}

// crossing returns the offered rate at which latency reaches the limit. It assumes exponential
// growth between the two given latencies, which were measured at k.Low and k.High.
func (k *Knee) crossing(last, miss, limit time.Duration) float64 {
	if miss <= limit || last <= 0 || last >= miss {
		return k.High
	}
	share := math.Log(float64(limit)/float64(last)) / math.Log(float64(miss)/float64(last))
	return k.Low + min(1, max(0, share))*(k.High-k.Low)
}
