package model

import (
	"math"
	"slices"
)

// Batch is a kind of operation whose cost several claims share.
type Batch string

// The kinds of batch.
const (
	// BatchNone: a claim costs the same at every rate.
	BatchNone Batch = "none"
	// BatchCalls: the SDK sends several claims in one RPC.
	BatchCalls Batch = "calls"
	// BatchSyncs: the store commits several claims with one disk sync.
	BatchSyncs Batch = "syncs"
)

// Cost models the server's CPU use at x claims per second:
//
//	cores(x) = Idle + Claim·x + Batch·batches(x)
//
// Batches get larger under load, so each claim gets cheaper. A straight line fitted at low load
// would overestimate the CPU at high load.
type Cost struct {
	By Batch `json:"by"`
	// Idle is in cores, Claim in core-seconds per claim, and Batch in core-seconds per batch. None
	// is negative.
	Idle  float64 `json:"idle"`
	Claim float64 `json:"claim"`
	Batch float64 `json:"batch"`
	// The standard errors of the coefficients. All are 0 if Determined is false. The error of a
	// coefficient that was not fitted is also 0.
	IdleError  float64 `json:"idle_error"`
	ClaimError float64 `json:"claim_error"`
	BatchError float64 `json:"batch_error"`
	// Residuals are measured minus predicted cores, in input order.
	Residuals []float64 `json:"residuals"`
	Spread    float64   `json:"spread"`
	// Freedom is the degrees of freedom. Determined is true if Freedom is positive, so that the
	// standard errors can be estimated.
	Freedom    int  `json:"freedom"`
	Determined bool `json:"determined"`
	// Split is true if the fit separates the claim cost from the batch cost. That needs points with
	// different batch sizes.
	Split bool `json:"split"`

	covariance [][]float64 // in the order Idle, Claim, Batch; nil if unknown
}

// FitCost fits the model to measurements by non-negative least squares.
//
// The idle argument is the measured CPU use without load, in cores. If it is nil, FitCost fits that
// value too, provided there are at least three points or one with a rate of 0. Otherwise it assumes
// 0.
//
// If the kind of batch is empty, FitCost uses BatchCalls if the points count calls, else BatchSyncs
// if they count syncs, else BatchNone.
func FitCost(points []Point, idle *float64, by Batch) (Cost, error) {
	var errs settingErrors
	if idle != nil {
		errs.within("idle", *idle, 0, coresMax)
	}
	if err := joinCheck(errs, points); err != nil {
		return Cost{}, err
	}
	rates := column(points, func(p *Point) float64 { return p.Rate })
	if by == "" {
		by = measuredBatch(points)
	}
	errs.require(dot(rates, rates) > 0, "points", "at least one point must have a rate above 0")
	errs.require(by == BatchNone || by == BatchCalls || by == BatchSyncs, "by", "%q is not one of none, calls, syncs", by)
	errs.require(by == BatchNone || hasBatches(points, by), "points", "every point with a rate must also have %s", by)
	if errs != nil {
		return Cost{}, errs.err()
	}
	c := Cost{By: by}
	if idle != nil {
		c.Idle = *idle
	}
	return c.fit(points, rates, idle == nil && (len(points) > 2 || slices.Contains(rates, 0)))
}

// fit solves for the costs. If intercept is false, c.Idle stays fixed.
func (c Cost) fit(points []Point, rates []float64, intercept bool) (Cost, error) {
	columns, at := [][]float64{rates}, []int{1}
	if c.By != BatchNone {
		columns, at = append(columns, column(points, c.By.of)), append(at, 2)
	}
	if intercept {
		columns, at = append(columns, column(points, func(*Point) float64 { return 1 })), append(at, 0)
	}
	solved, ok := nonNegative(columns, column(points, func(p *Point) float64 { return p.ServerCPU - c.Idle }))
	if ok {
		c.setFit(solved.expand(at, 3))
	}
	var errs settingErrors
	errs.require(c.Claim > 0 || c.Batch > 0, "points", "server_cpu does not grow with the rate")
	return c, errs.err()
}

// setFit copies the coefficients (idle, claim, batch) and their errors into c.
func (c *Cost) setFit(f fit) {
	c.Idle += f.coef[0]
	c.Claim, c.Batch = f.coef[1], f.coef[2]
	c.Residuals, c.Freedom = f.residuals, len(f.residuals)-f.free
	c.Split = c.Claim > 0 && c.Batch > 0
	if c.Determined = c.Freedom > 0; !c.Determined {
		return
	}
	variance := f.squares / float64(c.Freedom)
	c.Spread = math.Sqrt(variance)
	c.covariance = f.inverse
	for i := range c.covariance {
		for j := range c.covariance[i] {
			c.covariance[i][j] *= variance
		}
	}
	c.IdleError, c.ClaimError, c.BatchError = math.Sqrt(f.inverse[0][0]), math.Sqrt(f.inverse[1][1]), math.Sqrt(f.inverse[2][2])
}

func (b Batch) of(p *Point) float64 {
	switch b {
	case BatchCalls:
		return p.Calls
	case BatchSyncs:
		return p.Syncs
	case BatchNone:
	}
	return 0
}

func measuredBatch(points []Point) Batch {
	for _, by := range []Batch{BatchCalls, BatchSyncs} {
		if hasBatches(points, by) {
			return by
		}
	}
	return BatchNone
}

func hasBatches(points []Point, by Batch) bool {
	return !slices.ContainsFunc(points, func(p Point) bool { return p.Rate > 0 && by.of(&p) == 0 })
}

// Gather models batch size as Least + Seconds·x at x claims per second. Seconds is how long a batch
// is in flight; the claims that arrive meanwhile form the next batch. Both coefficients are
// non-negative.
type Gather struct {
	Least   float64 `json:"least"`
	Seconds float64 `json:"seconds"`
	// Most is the batch size at the highest measured rate.
	Most float64 `json:"most"`
}

// fitGather fits the batch size model. It requires at least one point with batch data.
func fitGather(points []Point, by Batch) Gather {
	var rate, per, ones []float64
	var g Gather
	highest := 0.0
	for i := range points {
		p := &points[i]
		if p.Rate == 0 {
			continue
		}
		rate, per, ones = append(rate, p.Rate), append(per, p.Rate/by.of(p)), append(ones, 1)
		if p.Rate >= highest {
			highest, g.Most = p.Rate, p.Rate/by.of(p)
		}
	}
	columns := [][]float64{ones}
	if distinct(rate) > 1 {
		columns = append(columns, rate)
	}
	if f, ok := nonNegative(columns, per); ok {
		g.Least = f.coef[0]
		if len(f.coef) > 1 {
			g.Seconds = f.coef[1]
		}
	}
	return g
}

// At returns the predicted claims per batch at a rate.
func (g Gather) At(rate float64) float64 { return g.Least + g.Seconds*rate }
