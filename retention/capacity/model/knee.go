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

// Rule is what counts as keeping up. Zero values are the documented defaults.
type Rule struct {
	// Achieved is the least share of offered claims that are answered.
	// AchievedDefault: a twentieth is what a stage's ends and noise may take.
	Achieved float64 `json:"achieved"`
	// P99 is the most that intended p99 may be. P99Default.
	P99 time.Duration `json:"p99"`
	// P50Times is the most that intended p50 may be, in multiples of the lowest
	// stage's. 0: not asked for. It tells where queues begin on machines whose p99
	// is all noise.
	P50Times float64 `json:"p50_times,omitempty"`
}

// Knee is where the latency–throughput curve bends: the highest stage, by what
// it was offered, that kept up by the Rule. A stage that missed below it is a
// blip: the server has shown more since, so it was not the load. The first stage
// above it, which missed, is the breakpoint.
//
// Between the two the knee is estimated by a fit of capacity: what is answered is
// what is offered, up to the most that any stage answered; and p99 between the
// two grows by equal factors.
type Knee struct {
	Rule Rule `json:"rule"`
	// Last is the highest stage that kept up; nil: none did.
	Last *Point `json:"last,omitempty"`
	// Miss is the breakpoint; nil: not reached, the knee is above all stages.
	Miss *Point `json:"miss,omitempty"`
	// Why says what Miss missed.
	Why []string `json:"why,omitempty"`
	// Blips are stages that missed below Last.
	Blips []Point `json:"blips,omitempty"`
	// Reached: there is a breakpoint.
	Reached bool `json:"reached"`
	// Rate is claims a second at the knee, estimated; where it was not reached, the
	// rate of Last, which is then the least it can be; 0 where none kept up.
	Rate float64 `json:"rate"`
	// Low and High are what the knee lies between in offered claims a second; High
	// is 0 where it was not reached.
	Low  float64 `json:"low"`
	High float64 `json:"high"`
	// Capacity is the most that any stage answered a second.
	Capacity float64 `json:"capacity"`
}

// FindKnee needs stages with an offered rate; others are passed over.
func FindKnee(points []Point, rule Rule) (Knee, error) {
	rule.Achieved = cmp.Or(rule.Achieved, AchievedDefault)
	rule.P99 = cmp.Or(rule.P99, P99Default)
	var f settingErrors
	f.require(rule.Achieved > 0 && rule.Achieved <= 1, "achieved", "%v must be above 0 and at most 1", rule.Achieved)
	f.require(rule.P99 > 0 && rule.P99 <= latencyMax, "p99", "%v is not within 0-%v", rule.P99, latencyMax)
	f.require(rule.P50Times == 0 || rule.P50Times > 1 && rule.P50Times <= rateMax, "p50_times",
		"%v must be above 1, or 0 to disable the check", rule.P50Times)
	stages := slices.DeleteFunc(slices.Clone(points), func(p Point) bool { return p.Offered == 0 })
	f.require(len(stages) > 0, "points", "finding the knee requires a stage with an offered rate")
	if err := joinCheck(f, points); err != nil {
		return Knee{}, err
	}
	slices.SortStableFunc(stages, func(a, b Point) int { return cmp.Compare(a.Offered, b.Offered) })
	return rule.find(stages), nil
}

// find is of sorted stages.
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

// misses is what a stage fell short of, in words; none: it kept up.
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

// interpolate is the rate at which the first of the rules is broken, from the last
// stage that kept up to the first that did not.
func (r Rule) interpolate(k *Knee, lowest time.Duration) float64 {
	offered := k.High
	if k.Miss.Rate < r.Achieved*k.Miss.Offered {
		offered = min(offered, k.Capacity/r.Achieved)
	}
	offered = min(offered, k.crossing(k.Last.P99, k.Miss.P99, r.P99))
	if r.P50Times > 0 {
		offered = min(offered, k.crossing(k.Last.P50, k.Miss.P50, time.Duration(r.P50Times*float64(lowest))))
	}
	// What is answered is the share that Last answered, up to capacity.
	return min(max(offered, k.Low)*k.Last.Rate/k.Last.Offered, k.Capacity)
}

// crossing is the offered rate at which a latency that grows by equal factors
// from Last to Miss comes to the limit.
func (k *Knee) crossing(last, miss, limit time.Duration) float64 {
	if miss <= limit || last <= 0 || last >= miss {
		return k.High
	}
	share := math.Log(float64(limit)/float64(last)) / math.Log(float64(miss)/float64(last))
	return k.Low + min(1, max(0, share))*(k.High-k.Low)
}
