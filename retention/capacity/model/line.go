package model

import (
	"fmt"
	"math"
)

// Line is y = Intercept + Slope·x, fitted by least squares. Of a run, y is cores
// in use and x claims a second: the slope is what a claim costs in core-seconds,
// the intercept what the process costs at rest.
type Line struct {
	Intercept float64 `json:"intercept"`
	Slope     float64 `json:"slope"`
	// InterceptError and SlopeError are standard errors; 0 unless Determined.
	InterceptError float64 `json:"intercept_error"`
	SlopeError     float64 `json:"slope_error"`
	// Residuals are y less the line, in the order of the points.
	Residuals []float64 `json:"residuals"`
	// Spread is the standard deviation of residuals; 0 unless Determined.
	Spread float64 `json:"spread"`
	// R2 is the share of y's variance that the line explains: about the mean, or
	// about the intercept where that was given. 0 where y does not vary.
	R2 float64 `json:"r2"`
	// Freedom is how many points there are beyond those that a line needs.
	Freedom int `json:"freedom"`
	// Determined: Freedom is not 0. Two points are on some line whatever they
	// are; then nothing is known about errors.
	Determined bool `json:"determined"`

	// For intervals: the inverse of the sums, of intercept and slope.
	inverse [][]float64
}

// Linear fits the server's cores to the rate. It needs two different rates.
func Linear(points []Point) (Line, error) {
	return lineOf(points, func(p *Point) float64 { return p.ServerCPU })
}

// LinearGenerator fits the generator's cores to the rate.
func LinearGenerator(points []Point) (Line, error) {
	return lineOf(points, func(p *Point) float64 { return p.GeneratorCPU })
}

// LinearFrom is Linear through what the server costs at rest, in cores, as it
// was measured without load. That makes one point enough, and leaves two points
// one degree of freedom.
func LinearFrom(idle float64, points []Point) (Line, error) {
	var f settingErrors
	f.within("idle", idle, 0, coresMax)
	if err := joinCheck(f, points); err != nil {
		return Line{}, err
	}
	x := column(points, func(p *Point) float64 { return p.Rate })
	y := column(points, func(p *Point) float64 { return p.ServerCPU - idle })
	solved, ok := leastSquares([][]float64{x}, y)
	f.require(ok, "points", "at least one point must have a rate above 0")
	if err := f.err(); err != nil {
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

// fitLine names what x is, for errors.
func fitLine(setting, what string, x, y []float64) (Line, error) {
	var f settingErrors
	f.require(distinct(x) >= 2, setting, "a linear fit needs two different %s; found %d", what, distinct(x))
	if f != nil {
		return Line{}, f.err()
	}
	ones := make([]float64, len(x))
	mean := 0.0
	for i := range x {
		ones[i] = 1
		mean += y[i] / float64(len(y))
	}
	solved, ok := leastSquares([][]float64{ones, x}, y)
	f.require(ok, setting, "%s are too close together for a linear fit", what)
	if f != nil {
		return Line{}, f.err()
	}
	total := 0.0
	for _, v := range y {
		total += (v - mean) * (v - mean)
	}
	return solved.line(total), nil
}

// line is of a fit of intercept and slope; total is what there was to explain.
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

func joinCheck(f settingErrors, points []Point) error {
	if err := Check(points); err != nil {
		f = append(f, err)
	}
	return f.err()
}

// At is the line at x.
func (l *Line) At(x float64) float64 { return l.Intercept + l.Slope*x }

// Interval is where 95 of 100 further measurements at x would be, if the line
// goes on as it is; false: not Determined.
func (l *Line) Interval(x float64) (low, high float64, ok bool) {
	if !l.Determined {
		return 0, 0, false
	}
	half := tQuantile(l.Freedom) * l.Spread * math.Sqrt(1+quadratic(l.inverse, []float64{1, x}))
	return l.At(x) - half, l.At(x) + half, true
}

// MicrosecondsPerClaim is the slope: CPU time of one more claim.
func (l *Line) MicrosecondsPerClaim() float64 { return l.Slope * 1e6 }

// ClaimsPerCore is what one more core carries, or vCPU where that is a core;
// false: cores do not grow with the rate.
func (l *Line) ClaimsPerCore() (float64, bool) {
	if !(l.Slope > 0) {
		return 0, false
	}
	return 1 / l.Slope, true
}

// FullAt is the rate at which the line reaches that share of the cores; false:
// at none, because it does not rise, or because it begins above.
func (l *Line) FullAt(cores, utilisation float64) (rate float64, ok bool) {
	if !(l.Slope > 0) || !(l.Intercept < cores*utilisation) {
		return 0, false
	}
	return (cores*utilisation - l.Intercept) / l.Slope, true
}

// Stop is where server and generator together fill the machine they share, and
// what each of them has then. A generator on cores of its own does not stop the
// server; one beside it does, and the server's knee lies beyond what this
// machine can show.
type Stop struct {
	Rate      float64 `json:"rate"`
	Server    float64 `json:"server_cores"`
	Generator float64 `json:"generator_cores"`
}

// Share says where both lines together reach that share of the cores; false:
// nowhere.
func Share(server, generator *Line, cores, utilisation float64) (Stop, bool) {
	both := Line{Intercept: server.Intercept + generator.Intercept, Slope: server.Slope + generator.Slope}
	rate, ok := both.FullAt(cores, utilisation)
	if !ok {
		return Stop{}, false
	}
	return Stop{Rate: rate, Server: server.At(rate), Generator: generator.At(rate)}, true
}

// String is the line with what it is worth.
func (l *Line) String() string {
	quality := "exact fit, so the error is unknown"
	if l.Determined {
		quality = fmt.Sprintf("R² %.3f, ± %.2f µs, %d degrees of freedom", l.R2, l.SlopeError*1e6, l.Freedom)
	}
	return fmt.Sprintf("%.3f cores + %.2f µs per claim (%s)", l.Intercept, l.MicrosecondsPerClaim(), quality)
}
