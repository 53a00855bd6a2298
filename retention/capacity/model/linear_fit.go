package model

import (
	"fmt"
	"math"
)

// Line is y = Intercept + Slope·x, fitted by least squares. In a CPU fit, y is cores and x is
// claims per second, so Slope is core-seconds per claim and Intercept is idle CPU.
type Line struct {
	Intercept float64 `json:"intercept"`
	Slope     float64 `json:"slope"`
	// InterceptError and SlopeError are standard errors; 0 unless Determined.
	InterceptError float64 `json:"intercept_error"`
	SlopeError     float64 `json:"slope_error"`
	// Residuals are measured minus predicted y, in input order.
	Residuals []float64 `json:"residuals"`
	// Spread is the standard deviation of residuals; 0 unless Determined.
	Spread float64 `json:"spread"`
	// R2 is the coefficient of determination. If the intercept was fixed (see LinearFrom),
	// variation is measured from it instead of from the mean. R2 is 0 if y is constant.
	R2 float64 `json:"r2"`
	// Freedom is the degrees of freedom.
	Freedom int `json:"freedom"`
	// Determined is true if Freedom is positive, so that errors can be estimated.
	Determined bool `json:"determined"`

	// inverse, times the residual variance, is the covariance matrix of intercept and slope.
	inverse [][]float64
}

// Linear fits the server's CPU use against the claim rate. It needs two different rates.
func Linear(points []Point) (Line, error) {
	return lineOf(points, func(p *Point) float64 { return p.ServerCPU })
}

// LinearGenerator is like Linear, for the load generator's CPU use.
func LinearGenerator(points []Point) (Line, error) {
	return lineOf(points, func(p *Point) float64 { return p.GeneratorCPU })
}

// LinearFrom is like Linear, but fixes the intercept at the measured idle cores. One point is then
// enough.
func LinearFrom(idle float64, points []Point) (Line, error) {
	var errs settingErrors
	errs.within("idle", idle, 0, coresMax)
	if err := joinCheck(errs, points); err != nil {
		return Line{}, err
	}
	x := column(points, func(p *Point) float64 { return p.Rate })
	y := column(points, func(p *Point) float64 { return p.ServerCPU - idle })
	solved, ok := leastSquares([][]float64{x}, y)
	errs.require(ok, "points", "at least one point must have a rate above 0")
	if err := errs.err(); err != nil {
		return Line{}, err
	}
	solved.coef = append([]float64{idle}, solved.coef...)
	solved.inverse = [][]float64{{0, 0}, {0, solved.inverse[0][0]}}
	return solved.line(dot(y, y)), nil
}

func lineOf(points []Point, of func(*Point) float64) (Line, error) {
	if err := Check(points); err != nil {
		return Line{}, err
	}
	return fitLine("points", "rates", column(points, func(p *Point) float64 { return p.Rate }), column(points, of))
}

// fitLine fits y against x. The two strings are for error messages: the name of the input, and what
// x measures.
func fitLine(setting, what string, x, y []float64) (Line, error) {
	var errs settingErrors
	errs.require(distinct(x) >= 2, setting, "a linear fit needs two different %s; found %d", what, distinct(x))
	if errs != nil {
		return Line{}, errs.err()
	}
	ones := make([]float64, len(x))
	mean := 0.0
	for i := range x {
		ones[i] = 1
		mean += y[i] / float64(len(y))
	}
	solved, ok := leastSquares([][]float64{ones, x}, y)
	errs.require(ok, setting, "%s are too close together for a linear fit", what)
	if errs != nil {
		return Line{}, errs.err()
	}
	total := 0.0
	for _, v := range y {
		total += (v - mean) * (v - mean)
	}
	return solved.line(total), nil
}

// line converts a least-squares solution for intercept and slope to a Line, given the total sum of
// squares.
func (f fit) line(total float64) Line {
	l := Line{
		Intercept: f.coef[0], Slope: f.coef[1], Residuals: f.residuals,
		Freedom: len(f.residuals) - f.free, inverse: f.inverse,
	}
	if total > 0 {
		l.R2 = 1 - f.squares/total
	}
	if l.Determined = l.Freedom > 0; l.Determined {
		l.Spread = math.Sqrt(f.squares / float64(l.Freedom))
		l.InterceptError = l.Spread * math.Sqrt(f.inverse[0][0])
		l.SlopeError = l.Spread * math.Sqrt(f.inverse[1][1])
	}
	return l
}

// At returns the predicted y at x.
func (l *Line) At(x float64) float64 { return l.Intercept + l.Slope*x }

// Interval returns the 95 % prediction interval at x. ok is false unless l is Determined.
func (l *Line) Interval(x float64) (low, high float64, ok bool) {
	if !l.Determined {
		return 0, 0, false
	}
	half := tQuantile(l.Freedom) * l.Spread * math.Sqrt(1+quadratic(l.inverse, []float64{1, x}))
	return l.At(x) - half, l.At(x) + half, true
}

// MicrosecondsPerClaim is the slope: CPU time of one more claim.
func (l *Line) MicrosecondsPerClaim() float64 { return l.Slope * 1e6 }

// ClaimsPerCore returns the claims per second that one more core handles, or false if the slope is
// not positive.
func (l *Line) ClaimsPerCore() (float64, bool) {
	if !(l.Slope > 0) {
		return 0, false
	}
	return 1 / l.Slope, true
}

// FullAt returns the claim rate at which CPU use reaches cores × utilisation. It returns false if
// the line does not rise or starts above that level.
func (l *Line) FullAt(cores, utilisation float64) (rate float64, ok bool) {
	if !(l.Slope > 0) || !(l.Intercept < cores*utilisation) {
		return 0, false
	}
	return (cores*utilisation - l.Intercept) / l.Slope, true
}

// Stop is the rate at which a server and a load generator saturate a shared machine, with the cores
// that each then uses. That machine cannot measure higher rates.
type Stop struct {
	Rate      float64 `json:"rate"`
	Server    float64 `json:"server_cores"`
	Generator float64 `json:"generator_cores"`
}

// Share returns the point at which the server and the load generator together use cores ×
// utilisation, or false if they never do.
func Share(server, generator *Line, cores, utilisation float64) (Stop, bool) {
	both := Line{Intercept: server.Intercept + generator.Intercept, Slope: server.Slope + generator.Slope}
	rate, ok := both.FullAt(cores, utilisation)
	if !ok {
		return Stop{}, false
	}
	return Stop{Rate: rate, Server: server.At(rate), Generator: generator.At(rate)}, true
}

// String formats the line and its goodness of fit.
func (l *Line) String() string {
	quality := "exact fit, so the error is unknown"
	if l.Determined {
		quality = fmt.Sprintf("R² %.3f, ± %.2f µs, %d degrees of freedom", l.R2, l.SlopeError*1e6, l.Freedom)
	}
	return fmt.Sprintf("%.3f cores + %.2f µs per claim (%s)", l.Intercept, l.MicrosecondsPerClaim(), quality)
}
