package model

import "math"

// Batch is what claims share on their way: its cost is divided among them.
type Batch string

// The batches.
const (
	// BatchNone: a claim costs the same at every rate.
	BatchNone Batch = "none"
	// BatchCalls: claims share an RPC, as SDKs gather them.
	BatchCalls Batch = "calls"
	// BatchSyncs: claims share a sync of the disk, as the store gathers them.
	BatchSyncs Batch = "syncs"
)

// Cost is the server's CPU in two factors:
//
//	cores(x) = Idle + Claim·x + Batch·batches(x)
//
// at x claims a second. Batches grow with the load, so that batches(x) grows
// more slowly than x, and a claim becomes cheaper: a straight line through two
// points at low load says too much for high load.
type Cost struct {
	By Batch `json:"by"`
	// Idle is cores at rest; Claim and Batch are core-seconds of one. None is
	// negative: what noise would make so is 0.
	Idle  float64 `json:"idle"`
	Claim float64 `json:"claim"`
	Batch float64 `json:"batch"`
	// The standard errors; 0 unless Determined, and of what is 0 or was given.
	IdleError  float64 `json:"idle_error"`
	ClaimError float64 `json:"claim_error"`
	BatchError float64 `json:"batch_error"`
	// Residuals are measured cores less the model's, in the order of the points.
	Residuals []float64 `json:"residuals"`
	Spread    float64   `json:"spread"`
	// Freedom is how many points there are beyond what was fitted; Determined: some.
	Freedom    int  `json:"freedom"`
	Determined bool `json:"determined"`
	// Split: the points tell the cost of a claim from that of a batch. They do
	// where claims per batch differ among them, and both costs come out positive.
	Split bool `json:"split"`

	covariance [][]float64 // of idle, claim, batch; nil: not known
}

// FitCost fits the two factors by least squares with no negative cost. idle is
// cores at rest where they were measured by themselves; nil: they are fitted, for
// which there have to be three points, or one without load; otherwise 0. By ""
// is calls where all points with a rate have them, else syncs, else none.
func FitCost(points []Point, idle *float64, by Batch) (Cost, error) {
	var f settingErrors
	if idle != nil {
		f.within("idle", *idle, 0, coresMax)
	}
	if err := joinCheck(f, points); err != nil {
		return Cost{}, err
	}
	rates := column(points, func(p *Point) float64 { return p.Rate })
	if by == "" {
		by = measuredBatch(points)
	}
	f.require(dot(rates, rates) > 0, "points", "at least one point must have a rate above 0")
	f.require(by == BatchNone || by == BatchCalls || by == BatchSyncs, "by", "%q is not one of none, calls, syncs", by)
	f.require(by == BatchNone || hasBatches(points, by), "points", "every point with a rate must also have %s", by)
	if f != nil {
		return Cost{}, f.err()
	}
	c := Cost{By: by}
	if idle != nil {
		c.Idle = *idle
	}
	return c.fit(points, rates, idle == nil && (len(points) > 2 || hasIdlePoint(points)))
}

// fit is with an intercept, or above the idle that was given.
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
	var f settingErrors
	f.require(c.Claim > 0 || c.Batch > 0, "points", "server_cpu does not grow with the rate")
	return c, f.err()
}

// setFit is a fit of idle, claim and batch; an idle that was given stays.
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

// Cores is what the server uses at a rate, with so many claims to a batch.
func (c *Cost) Cores(rate, claimsPerBatch float64) float64 {
	return c.Idle + rate*(c.Claim+c.Batch/claimsPerBatch)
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
	for i := range points {
		if points[i].Rate > 0 && by.of(&points[i]) == 0 {
			return false
		}
	}
	return true
}

func hasIdlePoint(points []Point) bool {
	for i := range points {
		if points[i].Rate == 0 {
			return true
		}
	}
	return false
}

// Gather is how batches grow: Least + Seconds·x claims to a batch at x claims a
// second. A batch takes up what comes while the one before is under way, which is
// rate × time; Seconds is that time. Both are fitted, and none is negative.
type Gather struct {
	Least   float64 `json:"least"`
	Seconds float64 `json:"seconds"`
	// Most is the greatest that was measured, at the highest rate.
	Most float64 `json:"most"`
}

// fitGather is of points that have batches, at least one.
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

// At is claims to a batch at a rate.
func (g Gather) At(rate float64) float64 { return g.Least + g.Seconds*rate }
