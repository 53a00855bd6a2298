package model

import (
	"math"
	"math/bits"
)

// fit is a solution of y ≈ Σ coef·column.
type fit struct {
	coef []float64
	// inverse is (AᵀA)⁻¹: times the variance of residuals it is the covariance of
	// coef. Rows and columns of what was left out are zero.
	inverse   [][]float64
	residuals []float64
	squares   float64 // their sum
	free      int     // coefficients that were fitted
}

// singular is the pivot, of a matrix scaled to a diagonal of ones, below which
// columns are taken for multiples of each other. Rates that differ by a
// millionth say nothing about a slope.
const singular = 1e-12

// leastSquares fits columns to y; false: the columns depend on each other.
func leastSquares(columns [][]float64, y []float64) (fit, bool) {
	k := len(columns)
	scale, gram := make([]float64, k), square(k)
	for i, c := range columns {
		if scale[i] = math.Sqrt(dot(c, c)); scale[i] == 0 {
			return fit{}, false
		}
	}
	// Columns are scaled to a length of one: cores and claims a second differ by
	// many powers of ten, and pivots could not be judged otherwise.
	for i, a := range columns {
		for j, b := range columns {
			gram[i][j] = dot(a, b) / scale[i] / scale[j]
		}
	}
	inverse, ok := invert(gram)
	if !ok {
		return fit{}, false
	}
	f := fit{coef: make([]float64, k), inverse: inverse, free: k}
	for i := range columns {
		for j := range columns {
			f.coef[i] += inverse[i][j] * dot(columns[j], y) / scale[j] / scale[i]
		}
	}
	for i := range columns {
		for j := range columns {
			inverse[i][j] /= scale[i] * scale[j]
		}
	}
	f.residuals = append([]float64(nil), y...)
	for i, c := range columns {
		for r := range f.residuals {
			f.residuals[r] -= f.coef[i] * c[r]
		}
	}
	f.squares = dot(f.residuals, f.residuals)
	return f, true
}

// nonNegative fits with coefficients of at least 0: costs are never negative, and
// noise must not make them so. There are few columns, so all subsets are tried,
// the small ones first; the best of those that come out positive is the optimum,
// and a larger set has to be better than rounding. False: no column goes with y.
func nonNegative(columns [][]float64, y []float64) (best fit, found bool) {
	rounding := 1e-24 * dot(y, y)
	for count := 1; count <= min(len(columns), len(y)); count++ {
		for set := uint(1); set < 1<<len(columns); set++ {
			if bits.OnesCount(set) != count {
				continue
			}
			var chosen [][]float64
			var at []int
			for i, c := range columns {
				if set>>i&1 == 1 {
					chosen, at = append(chosen, c), append(at, i)
				}
			}
			f, ok := leastSquares(chosen, y)
			if ok && positive(f.coef) && (!found || f.squares < best.squares*(1-1e-9)-rounding) {
				best, found = f.expand(at, len(columns)), true
			}
		}
	}
	return best, found
}

// expand puts coefficients to where they belong among all columns.
func (f fit) expand(at []int, columns int) fit {
	coef, inverse := make([]float64, columns), square(columns)
	for i, to := range at {
		coef[to] = f.coef[i]
		for j, other := range at {
			inverse[to][other] = f.inverse[i][j]
		}
	}
	f.coef, f.inverse = coef, inverse
	return f
}

// invert is by Gauss and Jordan, of a symmetric matrix with ones on its
// diagonal; false: it has no inverse that could be trusted.
func invert(m [][]float64) ([][]float64, bool) {
	n := len(m)
	a, inverse := square(n), square(n)
	for i := range m {
		copy(a[i], m[i])
		inverse[i][i] = 1
	}
	for i := range n {
		// Positive definite: the diagonal needs no exchange of rows.
		if !(a[i][i] > singular) {
			return nil, false
		}
		pivot := a[i][i]
		for j := range n {
			a[i][j] /= pivot
			inverse[i][j] /= pivot
		}
		for r := range n {
			factor := a[r][i]
			if r == i || factor == 0 {
				continue
			}
			for j := range n {
				a[r][j] -= factor * a[i][j]
				inverse[r][j] -= factor * inverse[i][j]
			}
		}
	}
	return inverse, true
}

func square(n int) [][]float64 {
	m := make([][]float64, n)
	for i := range m {
		m[i] = make([]float64, n)
	}
	return m
}

func dot(a, b []float64) (sum float64) {
	for i := range a {
		sum += a[i] * b[i]
	}
	return sum
}

func positive(values []float64) bool {
	for _, v := range values {
		if !(v > 0) {
			return false
		}
	}
	return true
}

// quadratic is gᵀ·m·g: the variance of a result whose slopes are g.
func quadratic(m [][]float64, g []float64) (sum float64) {
	for i := range g {
		sum += g[i] * dot(m[i], g)
	}
	return max(0, sum)
}
