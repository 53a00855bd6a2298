package model

import (
	"cmp"
	"fmt"
	"math"

	"github.com/warifu/warifu/retention/size"
)

// Defaults of an Assumption.
const (
	// UtilisationDefault is how busy a server's cores are at its knee. The last
	// twentieth is what the collector, the kernel and the scheduler take at moments,
	// and a queue before cores that are busier than this is longer than 19 services
	// (M/M/1: ρ/(1−ρ)). A plan should stay far below; this is for where it ends.
	UtilisationDefault = 0.95
	// SpreadDefault is the share by which a prediction is said to be uncertain where
	// residuals say nothing. It is a statement, and no measurement.
	SpreadDefault = 0.15
)

// Assumption is what a prediction takes for granted. Zero values are the
// documented defaults.
type Assumption struct {
	// Cores is how many the server has. Required.
	Cores float64 `json:"cores"`
	// Utilisation is how busy they are at the knee. UtilisationDefault.
	Utilisation float64 `json:"utilisation"`
	// Idle is cores at rest, where they were measured by themselves; nil: see
	// FitCost.
	Idle *float64 `json:"idle,omitempty"`
	// By is what claims share. "": see FitCost.
	By Batch `json:"by"`
	// ClaimsPerBatchMax is how many a batch holds when it is full. At the knee
	// claims wait for batches, which fill up before anything has to be refused. It
	// is the least of what a batch may hold and of how many may be under way in one,
	// which callers bound too. 0: batches go on growing as they did.
	ClaimsPerBatchMax float64 `json:"claims_per_batch_max,omitempty"`
	// Spread is the share to each side where residuals say nothing. SpreadDefault.
	Spread float64 `json:"spread"`
}

// Basis is what a prediction says of batches at the knee.
type Basis string

// The bases.
const (
	// BasisFull: full, as ClaimsPerBatchMax says.
	BasisFull Basis = "full"
	// BasisGathered: grown as they grew between the points.
	BasisGathered Basis = "gathered"
	// BasisHeld: as large as at the highest point. That is too little, and so is the
	// rate; it is all that can be said where costs could not be told apart.
	BasisHeld Basis = "held"
)

// Prediction is the rate at which the server's CPU is full, from points at lower
// load. It knows of no other limit: disk, network, locks and generators bind
// earlier where they are slower.
type Prediction struct {
	Assumption Assumption `json:"assumption"` // with its defaults
	Cost       Cost       `json:"cost"`
	Gather     Gather     `json:"gather"`
	Basis      Basis      `json:"basis"`
	// Rate is claims a second, within Low and High: by residuals (95 %) where there
	// are any, else by Spread; and Low is no more than Held.
	Rate float64 `json:"rate"`
	Low  float64 `json:"low"`
	High float64 `json:"high"`
	// Measured: the interval is of residuals.
	Measured bool `json:"interval_measured"`
	// ClaimsPerBatch is how large batches are at Rate; 0 where there are none.
	ClaimsPerBatch float64 `json:"claims_per_batch"`
	// The rate on each basis; 0: it says nothing there.
	Held     float64 `json:"held"`
	Gathered float64 `json:"gathered"`
	Full     float64 `json:"full"`
	// Extrapolated is how many times the highest rate of the points this is.
	Extrapolated float64 `json:"extrapolated"`
	// Notes are what a reader has to know.
	Notes []string `json:"notes,omitempty"`
}

// Predict says at which rate the CPU of a server is full, from points below.
//
// Telling two costs apart magnifies noise, so give the server at rest, and
// several windows of each stage as points of their own. Of simulated servers at
// 25 and 50 % of their knee, CPU measured within 1 % predicted all knees within
// 15 %; within 5 %, one window of each stage missed four of ten, and three
// windows one of six.
func Predict(points []Point, a Assumption) (Prediction, error) {
	a.Utilisation, a.Spread = cmp.Or(a.Utilisation, UtilisationDefault), cmp.Or(a.Spread, SpreadDefault)
	var f settingErrors
	f.require(a.Cores >= positiveMin && a.Cores <= coresMax, "cores", "%v is not within %v-%d", a.Cores, positiveMin, coresMax)
	f.require(a.Utilisation > 0 && a.Utilisation <= 1, "utilisation", "%v must be above 0 and at most 1", a.Utilisation)
	f.require(a.Spread > 0 && a.Spread < 1, "spread", "%v must be above 0 and below 1", a.Spread)
	f.measured("claims_per_batch_max", a.ClaimsPerBatchMax, rateMax)
	cost, err := FitCost(points, a.Idle, a.By)
	if err != nil {
		f = append(f, err)
	}
	if f != nil {
		return Prediction{}, f.err()
	}
	a.By = cost.By
	p := Prediction{Assumption: a, Cost: cost}
	f.require(p.spare() > 0, "cores", "%.3f cores × %.2f utilisation is less than the %.3f cores that an idle server uses",
		a.Cores, a.Utilisation, cost.Idle)
	if a.By != BatchNone {
		p.Gather = fitGather(points, a.By)
		f.require(a.ClaimsPerBatchMax == 0 || a.ClaimsPerBatchMax >= p.Gather.Most, "claims_per_batch_max",
			"%v is less than the measured %.1f", a.ClaimsPerBatchMax, p.Gather.Most)
	}
	if f != nil {
		return Prediction{}, f.err()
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

// spare is the cores that claims may use.
func (p *Prediction) spare() float64 {
	return p.Assumption.Cores*p.Assumption.Utilisation - p.Cost.Idle
}

// solve finds the rate at which Claim·x + Batch·batches(x) is what is spare.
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
	// It is 0 where the points are above what is spare already.
	if p.Gathered = g.solve(c.Claim, c.Batch, spare); p.Gathered > 0 {
		p.Basis, p.Rate, p.ClaimsPerBatch = BasisGathered, p.Gathered, g.At(p.Gathered)
	}
	if most := p.Assumption.ClaimsPerBatchMax; most > 0 {
		p.Full = spare / (c.Claim + c.Batch/most)
		p.Basis, p.Rate, p.ClaimsPerBatch = BasisFull, p.Full, most
		// What goes on growing does not grow beyond what is full.
		p.Gathered = min(p.Gathered, p.Full)
	}
}

// solve is the positive root of claim·x + batch·x/(Least + Seconds·x) = spare.
func (g Gather) solve(claim, batch, spare float64) float64 {
	a, b := claim*g.Seconds, claim*g.Least+batch-spare*g.Seconds
	root := math.Sqrt(b*b + 4*a*spare*g.Least)
	// Of the two forms of the root the one that does not subtract like from like.
	if b > 0 {
		return 2 * spare * g.Least / (b + root)
	}
	return (root - b) / (2 * a)
}

// interval propagates the errors of costs to the rate: dx = −(∂cores/∂cost) /
// (∂cores/∂x) each, with their covariance.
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

const unitCores, unitMicroseconds size.Unit = "cores", "µs"

// Arithmetic is the prediction as one line that can be followed by hand.
func (p *Prediction) Arithmetic() string {
	c := &p.Cost
	batch := ""
	if c.Batch > 0 {
		batch = fmt.Sprintf(" + %.2f µs ÷ %.1f claims per batch (%s)", c.Batch*1e6, p.ClaimsPerBatch, c.By)
	}
	return fmt.Sprintf("(%.2f cores × %.2f − %.3f idle) ÷ (%.2f µs per claim%s) = %.0f claims/s, %.0f to %.0f",
		p.Assumption.Cores, p.Assumption.Utilisation, c.Idle, c.Claim*1e6, batch, p.Rate, p.Low, p.High)
}

// Figures explains a prediction.
func (p *Prediction) Figures() []size.Figure {
	how := "assumed, because the fit has no residuals"
	if p.Measured {
		how = "95 % interval from the residuals"
	}
	c := &p.Cost
	const run = "measured in the run"
	return []size.Figure{
		{Name: "cores", Value: p.Assumption.Cores, Unit: unitCores, Why: "cores available to the server", Source: "as given"},
		{Name: "utilisation", Value: p.Assumption.Utilisation, Why: "CPU utilisation at the knee", Source: "as given, or a rule of thumb"},
		{Name: "idle_cores", Value: c.Idle, Unit: unitCores, Why: "CPU used by an idle server", Source: run},
		{Name: "claim_cost", Value: c.Claim * 1e6, Unit: unitMicroseconds, Why: "CPU per claim, excluding the batch cost", Source: run},
		{Name: "batch_cost", Value: c.Batch * 1e6, Unit: unitMicroseconds, Why: "CPU per batch; batches are " + string(c.By), Source: run},
		{Name: "claims_per_batch", Value: p.ClaimsPerBatch, Why: "at the knee; " + string(p.Basis), Source: "extrapolated"},
		{Name: "knee_rate", Value: p.Rate, Unit: size.UnitPerSecond, Why: p.Arithmetic(), Source: "extrapolated"},
		{Name: "knee_rate_low", Value: p.Low, Unit: size.UnitPerSecond, Why: how + ", with batches no larger than measured",
			Source: "extrapolated"},
		{Name: "knee_rate_high", Value: p.High, Unit: size.UnitPerSecond, Why: how, Source: "extrapolated"},
	}
}
