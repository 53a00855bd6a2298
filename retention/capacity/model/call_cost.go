package model

import (
	"math"
	"slices"
)

// CallCost models the CPU use of a server or its database, above idle:
//
//	cores = Claim·claims/s + (Call + Wake ÷ (1 + Window·calls/s))·calls/s
//
// A call that arrives alone wakes threads and gets a commit of its own, which costs Wake. Calls that
// arrive within Window of it share that cost, so each call gets cheaper as the load rises.
type CallCost struct {
	Claim, Call, Wake float64 // core-seconds
	Window            float64 // seconds
	// HTTP is how many calls on a stream one plain HTTP request counts as. It is 1 unless both were
	// measured.
	HTTP float64
	// CallsMost is the highest measured call rate, weighted by HTTP. Calls get no cheaper beyond it.
	CallsMost float64
	// Split is false if the batch sizes were too similar to tell claims from calls. Calls then carry
	// the whole cost.
	Split bool
	// Error is the root mean square of the residuals, as a fraction of that of the measured cores.
	Error float64
}

const (
	// splitRatioMin is how much the batch sizes must differ to separate claims from calls.
	splitRatioMin = 2
	// wakeRatesMin is how many different rates it takes to fit Wake and Window as well.
	wakeRatesMin = 4
)

// FitCallCost fits the model to the cores that each point used, by non-negative least squares. It
// ignores points without claims or calls, and returns false if the others used no CPU.
func FitCallCost(points []Point, cores func(*Point) float64) (best CallCost, found bool) {
	points = slices.DeleteFunc(slices.Clone(points), func(p Point) bool { return p.CallsPerClaim() == 0 })
	if len(points) == 0 {
		return CallCost{}, false
	}
	ratios, used := column(points, (*Point).CallsPerClaim), column(points, cores)
	split := slices.Max(ratios) >= splitRatioMin*slices.Min(ratios)
	// The model is not linear in Window and HTTP, so search a grid for those.
	windows, weights := []float64{0}, []float64{1}
	if distinct(column(points, func(p *Point) float64 { return p.Offered })) >= wakeRatesMin {
		windows = append(windows, geometric(20e-6, 10e-3, 1.4)...)
	}
	if slices.ContainsFunc(points, func(p Point) bool { return p.Streams != points[0].Streams }) {
		weights = geometric(1, 4, 1.1)
	}
	for _, window := range windows {
		for _, weight := range weights {
			c := CallCost{Window: window, HTTP: weight, Split: split}
			if c.fit(points, used) && (!found || c.Error < best.Error-1e-9) {
				best, found = c, true
			}
		}
	}
	return best, found
}

// fit solves for the costs, given Window, HTTP and Split.
func (c *CallCost) fit(points []Point, used []float64) bool {
	// nonNegative leaves out a column that stays zero.
	claims, calls, wakes := make([]float64, len(points)), make([]float64, len(points)), make([]float64, len(points))
	for i := range points {
		calls[i] = points[i].Calls * c.weight(points[i].Streams)
		if c.Split {
			claims[i] = points[i].Rate
		}
		if c.Window > 0 {
			wakes[i] = calls[i] / (1 + c.Window*calls[i])
		}
	}
	f, ok := nonNegative([][]float64{claims, calls, wakes}, used)
	if ok {
		c.Claim, c.Call, c.Wake = f.coef[0], f.coef[1], f.coef[2]
		c.CallsMost, c.Error = slices.Max(calls), math.Sqrt(f.squares/dot(used, used))
	}
	return ok
}

func (c *CallCost) weight(streams bool) float64 {
	if streams {
		return 1
	}
	return c.HTTP
}

// PerCall returns the core-seconds per call at a call rate, on streams or over plain HTTP.
func (c *CallCost) PerCall(calls float64, streams bool) float64 {
	weight := c.weight(streams)
	return weight * (c.Call + c.Wake/(1+c.Window*min(weight*calls, c.CallsMost)))
}

func geometric(from, to, factor float64) (values []float64) {
	for v := from; v <= to; v *= factor {
		values = append(values, v)
	}
	return values
}
