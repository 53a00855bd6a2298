package model

import (
	"cmp"
	"fmt"
	"math"
)

// A server's CPU use is modeled as an idle cost, a cost per claim and a cost per batch of claims.
// The costs are fitted to points, which are load test samples. Batches grow with the load, so a
// prediction must assume how large they will be when the CPU saturates.

// Defaults of an Assumption.
const (
	// UtilisationDefault is the CPU utilisation at saturation, not a planning target. The last 5 %
	// goes to the garbage collector, kernel and scheduler. At this level, queueing theory (M/M/1)
	// already predicts a wait of 19 times the service time.
	UtilisationDefault = 0.95
	// SpreadDefault is the assumed relative error when there are too few points to estimate it.
	SpreadDefault = 0.15
)

// Assumption holds the parameters of a prediction. Zero values select the defaults.
type Assumption struct {
	// Cores is the server's core count. Required.
	Cores float64 `json:"cores"`
	// Utilisation is the CPU utilisation at saturation. Default: UtilisationDefault.
	Utilisation float64 `json:"utilisation"`
	// Idle is the measured idle CPU in cores. See FitCost for the default.
	Idle *float64 `json:"idle,omitempty"`
	// By selects what the model counts as one batch, such as one RPC. See FitCost for the default.
	By Batch `json:"by"`
	// ClaimsPerBatchMax is the size of a full batch, given the batch limit and the callers'
	// concurrency. Batches fill up at saturation. If it is 0, their measured growth is
	// extrapolated.
	ClaimsPerBatchMax float64 `json:"claims_per_batch_max,omitempty"`
	// Spread is the relative error to assume if it cannot be estimated. Default: SpreadDefault.
	Spread float64 `json:"spread"`
}

// Basis is the assumption about batch size at saturation.
type Basis string

// The values of Basis.
const (
	// BasisFull assumes full batches of ClaimsPerBatchMax claims.
	BasisFull Basis = "full"
	// BasisGathered extrapolates the measured growth in batch size.
	BasisGathered Basis = "gathered"
	// BasisHeld assumes that batches stay as large as at the highest measured load. It
	// underestimates the saturation rate, and is used when claim and batch costs cannot be
	// separated.
	BasisHeld Basis = "held"
)

// Prediction is the rate at which the server's CPU saturates. It ignores other bottlenecks, such as
// the disk, network and locks.
type Prediction struct {
	Assumption Assumption `json:"assumption"` // with defaults applied
	Cost       Cost       `json:"cost"`
	Gather     Gather     `json:"gather"`
	Basis      Basis      `json:"basis"`
	// Rate is in claims per second. Low and High bound it. Low never exceeds the rate under
	// BasisHeld.
	Rate float64 `json:"rate"`
	Low  float64 `json:"low"`
	High float64 `json:"high"`
	// Measured is true if the bounds are a 95 % confidence interval from the fit's residuals, and
	// false if they come from Assumption.Spread.
	Measured bool `json:"interval_measured"`
	// ClaimsPerBatch is the batch size at Rate, or 0 without batch data.
	ClaimsPerBatch float64 `json:"claims_per_batch"`
	// The predicted rate for each Basis, or 0 if it does not apply.
	Held     float64 `json:"held"`
	Gathered float64 `json:"gathered"`
	Full     float64 `json:"full"`
	// Extrapolated is the ratio of Rate to the highest measured rate.
	Extrapolated float64 `json:"extrapolated"`
	// Notes are caveats about the prediction.
	Notes []string `json:"notes,omitempty"`
}

// Predict extrapolates the CPU saturation rate from points at lower load.
//
// Separating claim and batch costs amplifies noise, so supply an idle point and several points per
// load level. In simulated tests at 25 % and 50 % of saturation, every prediction was within 15 %
// of the true rate when CPU readings had 1 % noise. With 5 % noise, four in ten predictions were
// further off if each level had one point, and one in six if each had three.
func Predict(points []Point, a Assumption) (Prediction, error) {
	a.Utilisation, a.Spread = cmp.Or(a.Utilisation, UtilisationDefault), cmp.Or(a.Spread, SpreadDefault)
	var errs settingErrors
	errs.require(a.Cores >= positiveMin && a.Cores <= coresMax, "cores", "%v is not within %v-%d", a.Cores, positiveMin, coresMax)
	errs.require(a.Utilisation > 0 && a.Utilisation <= 1, "utilisation", "%v must be above 0 and at most 1", a.Utilisation)
	errs.require(a.Spread > 0 && a.Spread < 1, "spread", "%v must be above 0 and below 1", a.Spread)
	errs.measured("claims_per_batch_max", a.ClaimsPerBatchMax, rateMax)
	cost, err := FitCost(points, a.Idle, a.By)
	if err != nil {
		errs = append(errs, err)
	}
	if errs != nil {
		return Prediction{}, errs.err()
	}
	a.By = cost.By
	p := Prediction{Assumption: a, Cost: cost}
	errs.require(p.spare() > 0, "cores", "%.3f cores × %.2f utilisation is less than the %.3f cores that an idle server uses",
		a.Cores, a.Utilisation, cost.Idle)
	if a.By != BatchNone {
		p.Gather = fitGather(points, a.By)
		errs.require(a.ClaimsPerBatchMax == 0 || a.ClaimsPerBatchMax >= p.Gather.Most, "claims_per_batch_max",
			"%v is less than the measured %.1f", a.ClaimsPerBatchMax, p.Gather.Most)
	}
	if errs != nil {
		return Prediction{}, errs.err()
	}
	p.solve()
	p.interval()
	for i := range points {
		p.Extrapolated = max(p.Extrapolated, points[i].Rate)
	}
	p.Extrapolated = p.Rate / p.Extrapolated
	p.note(len(points))
	return p, nil
}

// spare returns the cores available for claims: the usable cores minus idle use.
func (p *Prediction) spare() float64 {
	return p.Assumption.Cores*p.Assumption.Utilisation - p.Cost.Idle
}

// solve finds the rate at which the claim and batch costs together use all spare cores.
func (p *Prediction) solve() {
	c, g, spare := &p.Cost, p.Gather, p.spare()
	if c.By == BatchNone || c.Batch == 0 {
		p.Basis, p.Held = BasisHeld, spare/c.Claim
		p.Rate, p.ClaimsPerBatch = p.Held, g.Most
		return
	}
	p.Held = spare / (c.Claim + c.Batch/g.Most)
	p.Basis, p.Rate, p.ClaimsPerBatch = BasisHeld, p.Held, g.Most
	if !c.Split {
		return
	}
	// Gathered is 0 if the batch cost alone exceeds the spare cores.
	if p.Gathered = g.solve(c.Claim, c.Batch, spare); p.Gathered > 0 {
		p.Basis, p.Rate, p.ClaimsPerBatch = BasisGathered, p.Gathered, g.At(p.Gathered)
	}
	if most := p.Assumption.ClaimsPerBatchMax; most > 0 {
		p.Full = spare / (c.Claim + c.Batch/most)
		p.Basis, p.Rate, p.ClaimsPerBatch = BasisFull, p.Full, most
		// Batches cannot grow beyond their limit.
		p.Gathered = min(p.Gathered, p.Full)
	}
}

// solve returns the saturation rate x when the batch size grows as g.Least + g.Seconds·x. It is the
// positive root of claim·x + batch·x/size = spare.
func (g Gather) solve(claim, batch, spare float64) float64 {
	a, b := claim*g.Seconds, claim*g.Least+batch-spare*g.Seconds
	root := math.Sqrt(b*b + 4*a*spare*g.Least)
	// Choose the form of the quadratic formula that avoids cancellation.
	if b > 0 {
		return 2 * spare * g.Least / (b + root)
	}
	return (root - b) / (2 * a)
}

// interval sets Low and High. It propagates the covariance of the fitted costs to the rate x, using
// ∂x/∂cost = −(∂cores/∂cost) / (∂cores/∂x).
func (p *Prediction) interval() {
	c := &p.Cost
	slope, perBatch := c.Claim, 0.0
	if c.Batch > 0 {
		perBatch = p.Rate / p.ClaimsPerBatch
		slope += c.Batch / p.ClaimsPerBatch
		if p.Basis == BasisGathered {
			slope = c.Claim + c.Batch*p.Gather.Least/(p.ClaimsPerBatch*p.ClaimsPerBatch)
		}
	}
	half := p.Rate * p.Assumption.Spread
	if p.Measured = c.Determined; p.Measured {
		half = tQuantile(c.Freedom) * math.Sqrt(quadratic(c.covariance, []float64{1, p.Rate, perBatch})) / slope
	}
	p.Low, p.High = max(0, min(p.Rate-half, p.Held)), p.Rate+half
}

func (p *Prediction) note(points int) {
	noteIf := func(when bool, format string, args ...any) {
		if when {
			p.Notes = append(p.Notes, fmt.Sprintf(format, args...))
		}
	}
	c := &p.Cost
	noteIf(!p.Measured, "%d points fit %d coefficients exactly, so the error of ± %.0f %% is assumed, not measured",
		points, points-c.Freedom, 100*p.Assumption.Spread)
	noteIf(c.Idle == 0, "idle CPU use was measured or assumed to be zero")
	noteIf(c.By == BatchNone, "batches were not measured, so a claim is assumed to cost the same at every rate; the true rate is likely higher")
	noteIf(c.By != BatchNone && !c.Split, "the data cannot separate the cost per claim from the cost of %s, "+
		"so batches are fixed at %.1f claims and the true rate is likely higher; measure with other batch sizes", c.By, p.Gather.Most)
	noteIf(c.Split && c.ClaimError > c.Claim/4, "the cost per claim is only known to ± %.0f %%; measure more windows", 100*c.ClaimError/c.Claim)
	noteIf(p.Basis == BasisFull && p.ClaimsPerBatch > 4*p.Gather.Most, "full batches are %.0f times the largest measured batch",
		p.ClaimsPerBatch/p.Gather.Most)
	noteIf(p.Extrapolated > 4, "the rate is %.0f times the highest measured rate", p.Extrapolated)
}

// Arithmetic formats the calculation on one line.
func (p *Prediction) Arithmetic() string {
	c := &p.Cost
	batch := ""
	if c.Batch > 0 {
		batch = fmt.Sprintf(" + %.2f µs ÷ %.1f claims per batch (%s)", c.Batch*1e6, p.ClaimsPerBatch, c.By)
	}
	return fmt.Sprintf("(%.2f cores × %.2f − %.3f idle) ÷ (%.2f µs per claim%s) = %.0f claims/s, %.0f to %.0f",
		p.Assumption.Cores, p.Assumption.Utilisation, c.Idle, c.Claim*1e6, batch, p.Rate, p.Low, p.High)
}
