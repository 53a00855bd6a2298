package model

import (
	"fmt"
	"math"
)

// Load is the throughput X measured with N concurrent callers, cores or nodes.
type Load struct {
	N float64 `json:"n"`
	X float64 `json:"x"`
}

// USL is the Universal Scalability Law, X(N) = λN / (1 + σ(N−1) + κN(N−1)). Lambda is the
// throughput at N = 1, Sigma the serial fraction (contention), and Kappa the pairwise coordination
// cost (coherency). Lambda is fitted too, so N = 1 need not be measured. Source: N. Gunther,
// "Guerrilla Capacity Planning", Springer 2007.
type USL struct {
	Lambda float64 `json:"lambda"`
	Sigma  float64 `json:"sigma"`
	Kappa  float64 `json:"kappa"`
	// The standard errors of the coefficients. All are 0 if Determined is false. The error of a
	// coefficient that the fit fixed at 0 is also 0.
	LambdaError float64 `json:"lambda_error"`
	SigmaError  float64 `json:"sigma_error"`
	KappaError  float64 `json:"kappa_error"`
	// Residuals are measured minus predicted throughput, in input order. Spread is their standard
	// deviation, or 0 if Determined is false.
	Residuals []float64 `json:"residuals"`
	Spread    float64   `json:"spread"`
	// R2 is the share of X's variance that the law explains. It may be negative.
	R2 float64 `json:"r2"`
	// Freedom is the degrees of freedom. Determined is true if the standard errors could be
	// estimated.
	Freedom    int  `json:"freedom"`
	Determined bool `json:"determined"`
	// Peak is the throughput maximum. It is nil if κ = 0.
	Peak *Peak `json:"peak,omitempty"`
	// Limit is Amdahl's asymptote λ/σ, which ignores coherency. It is 0 if σ = 0.
	Limit float64 `json:"limit"`
}

// Peak is the load with the highest throughput, N = max(1, √((1−σ)/κ)). NError is its standard
// error by linear propagation, or 0 if unknown.
type Peak struct {
	N      float64 `json:"n"`
	NError float64 `json:"n_error"`
	X      float64 `json:"x"`
}

// Input limits and Levenberg-Marquardt parameters.
const (
	loadsMin  = 3
	loadMax   = 1e9
	stepsMax  = 200
	dampMin   = 1e-12
	dampMax   = 1e12
	converged = 1e-14
)

// FitUSL fits the law by Levenberg-Marquardt, with λ > 0, σ ≥ 0 and κ ≥ 0. It needs three different
// loads with N ≥ 1, and usually a fourth to estimate errors.
func FitUSL(loads []Load) (USL, error) {
	if err := checkLoads(loads); err != nil {
		return USL{}, err
	}
	// Normalize throughput, so that the convergence thresholds are independent of scale.
	scale := 0.0
	for _, l := range loads {
		scale = max(scale, l.X)
	}
	scaled := make([]Load, len(loads))
	for i, l := range loads {
		scaled[i] = Load{N: l.N, X: l.X / scale}
	}
	best := uslEstimate{squares: math.Inf(1)}
	start := linearised(scaled)
	// Enforce σ ≥ 0 and κ ≥ 0 by trying each one both free and fixed at 0, and keeping the best
	// feasible fit.
	for _, free := range [][]int{{0}, {0, 1}, {0, 2}, {0, 1, 2}} {
		if l := descend(scaled, start, free); l.theta[1] >= 0 && l.theta[2] >= 0 && l.squares < best.squares {
			best = l
		}
	}
	return best.result(loads, scale), nil
}

func checkLoads(loads []Load) error {
	var errs settingErrors
	n := make([]float64, len(loads))
	for i, l := range loads {
		n[i] = l.N
		errs.within(fmt.Sprintf("loads[%d].n", i), l.N, 1, loadMax)
		errs.within(fmt.Sprintf("loads[%d].x", i), l.X, positiveMin, rateMax)
	}
	errs.require(distinct(n) >= loadsMin, "loads",
		"the Universal Scalability Law has three coefficients and needs %d different loads; found %d", loadsMin, distinct(n))
	return errs.err()
}

// theta holds the coefficients λ, σ and κ.
type theta [3]float64

// uslEstimate is a candidate fit during the search. Its free field lists the indexes of the
// coefficients that may vary.
type uslEstimate struct {
	theta     theta
	free      []int
	residuals []float64
	jacobian  [][]float64 // one column per coefficient
	squares   float64
}

// linearised returns the starting estimate, from the linear form N/X = 1/λ + σ/λ·(N−1) +
// κ/λ·N(N−1). The weights X²/N make its residuals approximate those of X.
func linearised(loads []Load) theta {
	columns, y := [][]float64{{}, {}, {}}, []float64{}
	for _, l := range loads {
		w := l.X * l.X / l.N
		columns[0] = append(columns[0], w)
		columns[1] = append(columns[1], w*(l.N-1))
		columns[2] = append(columns[2], w*l.N*(l.N-1))
		y = append(y, w*l.N/l.X)
	}
	f, ok := nonNegative(columns, y)
	if !ok || f.coef[0] == 0 {
		return theta{loads[0].X / loads[0].N, 0, 0}
	}
	return theta{1 / f.coef[0], f.coef[1] / f.coef[0], f.coef[2] / f.coef[0]}
}

// descend improves an estimate until it converges. It varies only the free coefficients, and fixes
// the others at 0.
func descend(loads []Load, from theta, free []int) uslEstimate {
	var start theta
	for _, i := range free {
		start[i] = from[i]
	}
	at := evaluate(loads, start, free)
	damp := 1e-3
	for range stepsMax {
		next, small := at.step(loads, damp)
		if next.squares < at.squares {
			done := at.squares-next.squares <= converged*at.squares && small
			if at, damp = next, max(dampMin, damp/10); done {
				break
			}
			continue
		}
		if damp *= 10; damp > dampMax || small {
			break
		}
	}
	return at
}

// step takes one Levenberg-Marquardt step. It solves (JᵀJ + damp·diag(JᵀJ))·δ = Jᵀr, where J is the
// Jacobian and r the residuals, and adds δ to the coefficients. It also reports whether δ is
// negligible.
func (e *uslEstimate) step(loads []Load, damp float64) (next uslEstimate, small bool) {
	// Damping is equivalent to one extra least-squares row per coefficient.
	rows := len(e.residuals)
	columns := make([][]float64, len(e.free))
	for k, i := range e.free {
		columns[k] = append(append([]float64(nil), e.jacobian[i]...), make([]float64, len(e.free))...)
		columns[k][rows+k] = math.Sqrt(damp * dot(e.jacobian[i], e.jacobian[i]))
	}
	f, ok := leastSquares(columns, append(append([]float64(nil), e.residuals...), make([]float64, len(e.free))...))
	if !ok {
		return uslEstimate{squares: math.Inf(1)}, false
	}
	to := e.theta
	small = true
	for k, i := range e.free {
		to[i] += f.coef[k]
		small = small && math.Abs(f.coef[k]) <= 1e-12*(math.Abs(e.theta[i])+1e-12)
	}
	return evaluate(loads, to, e.free), small
}

// evaluate computes the residuals and Jacobian at t. If λ or a denominator is not positive, the sum
// of squares is infinite, so the search rejects t.
func evaluate(loads []Load, t theta, free []int) uslEstimate {
	est := uslEstimate{theta: t, free: free, jacobian: make([][]float64, len(t))}
	for _, p := range loads {
		denominator := 1 + t[1]*(p.N-1) + t[2]*p.N*(p.N-1)
		if !(t[0] > 0 && denominator > 0) {
			est.squares = math.Inf(1)
			return est
		}
		x := t[0] * p.N / denominator
		est.residuals = append(est.residuals, p.X-x)
		est.jacobian[0] = append(est.jacobian[0], p.N/denominator)
		est.jacobian[1] = append(est.jacobian[1], -x*(p.N-1)/denominator)
		est.jacobian[2] = append(est.jacobian[2], -x*p.N*(p.N-1)/denominator)
	}
	est.squares = dot(est.residuals, est.residuals)
	return est
}

// result undoes the normalization and computes the derived statistics.
func (e *uslEstimate) result(loads []Load, scale float64) USL {
	u := USL{Lambda: e.theta[0] * scale, Sigma: e.theta[1], Kappa: e.theta[2], Freedom: len(loads) - len(e.free)}
	mean, total := 0.0, 0.0
	for i, p := range loads {
		u.Residuals = append(u.Residuals, e.residuals[i]*scale)
		mean += p.X / float64(len(loads))
	}
	for _, p := range loads {
		total += (p.X - mean) * (p.X - mean)
	}
	if total > 0 {
		u.R2 = 1 - e.squares*scale*scale/total
	}
	if u.Sigma > 0 {
		u.Limit = u.Lambda / u.Sigma
	}
	covariance := e.covariance(u.Freedom)
	if u.Determined = covariance != nil; u.Determined {
		u.Spread = scale * math.Sqrt(e.squares/float64(u.Freedom))
		u.LambdaError = scale * math.Sqrt(covariance[0][0])
		u.SigmaError, u.KappaError = math.Sqrt(covariance[1][1]), math.Sqrt(covariance[2][2])
	}
	u.Peak = u.peak(covariance)
	return u
}

// covariance returns the covariance matrix of λ, σ and κ, or nil if it cannot be estimated.
func (e *uslEstimate) covariance(freedom int) [][]float64 {
	var columns [][]float64
	for _, i := range e.free {
		columns = append(columns, e.jacobian[i])
	}
	f, ok := leastSquares(columns, e.residuals)
	if freedom <= 0 || !ok {
		return nil
	}
	f = f.expand(e.free, len(e.theta))
	for i := range f.inverse {
		for j := range f.inverse[i] {
			f.inverse[i][j] *= e.squares / float64(freedom)
		}
	}
	return f.inverse
}

func (u *USL) peak(covariance [][]float64) *Peak {
	if u.Kappa == 0 {
		return nil
	}
	n := math.Sqrt(max(0, 1-u.Sigma) / u.Kappa)
	if n <= 1 {
		return &Peak{N: 1, X: u.At(1)}
	}
	p := &Peak{N: n, X: u.At(n)}
	if covariance != nil {
		p.NError = math.Sqrt(quadratic(covariance, []float64{0, -1 / (2 * u.Kappa * n), -n / (2 * u.Kappa)}))
	}
	return p
}

// At returns the predicted throughput at load n, which must be at least 1.
func (u *USL) At(n float64) float64 {
	return u.Lambda * n / (1 + u.Sigma*(n-1) + u.Kappa*n*(n-1))
}
