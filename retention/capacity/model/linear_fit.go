package model

import "math"

// Line is y = Intercept + Slope·x, fitted by least squares.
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
	// R2 is the coefficient of determination. It is 0 if y is constant.
	R2 float64 `json:"r2"`
	// Freedom is the degrees of freedom.
	Freedom int `json:"freedom"`
	// Determined is true if Freedom is positive, so that errors can be estimated.
	Determined bool `json:"determined"`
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
		Freedom: len(f.residuals) - f.free,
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
