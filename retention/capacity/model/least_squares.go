package model

import (
	"math"
	"math/bits"
	"slices"
)

// fit is a least-squares solution of y ≈ A·coef, where each column of A is one input variable.
type fit struct {
	coef []float64
	// inverse is (AᵀA)⁻¹. Multiplied by the residual variance, it gives the covariance of coef.
	// Entries are zero for columns that nonNegative left out of the fit.
	inverse   [][]float64
	residuals []float64
	squares   float64 // sum of squared residuals
	free      int     // number of fitted coefficients
}

// singular is the smallest pivot accepted when inverting AᵀA, after scaling it to a unit diagonal.
// Below it, the columns count as linearly dependent: they are proportional to within about a
// millionth.
const singular = 1e-12

// leastSquares fits columns to y. It returns false if they are linearly dependent.
func leastSquares(columns [][]float64, y []float64) (fit, bool) {
	k := len(columns)
	scale, gram := make([]float64, k), square(k)
	for i, c := range columns {
		if scale[i] = math.Sqrt(dot(c, c)); scale[i] == 0 {
			return fit{}, false
		}
	}
	// Normalize the columns, whose magnitudes differ widely, so that one pivot threshold suits all.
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

// nonNegative solves non-negative least squares. The coefficients are costs, which noise must not
// make negative. There are few columns, so it fits every subset of them, smallest first. A larger
// subset wins only if it improves on the best fit by more than rounding error. It returns false if
// no subset has all-positive coefficients.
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

// expand converts a fit of some columns into a fit of all, with zeros for the omitted ones. at[i]
// is the position of f's column i among all columns.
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

// invert applies Gauss-Jordan elimination to a symmetric matrix with a unit diagonal. It returns
// false if the matrix is nearly singular.
func invert(m [][]float64) ([][]float64, bool) {
	n := len(m)
	a, inverse := square(n), square(n)
	for i := range m {
		copy(a[i], m[i])
		inverse[i][i] = 1
	}
	for i := range n {
		// A positive definite matrix needs no row swaps.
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
	return !slices.ContainsFunc(values, func(v float64) bool { return !(v > 0) })
}

// quadratic returns gᵀ·m·g, the variance of a function with gradient g and input covariance m.
func quadratic(m [][]float64, g []float64) (sum float64) {
	for i := range g {
		sum += g[i] * dot(m[i], g)
	}
	return max(0, sum)
}
