package model

// tQuantiles are the 97.5 % quantiles of Student's t for 1-15 degrees of freedom.
var tQuantiles = [...]float64{12.706, 4.303, 3.182, 2.776, 2.571, 2.447, 2.365, 2.306, 2.262, 2.228, 2.201, 2.179, 2.160, 2.145, 2.131}

// tQuantile returns the half-width of a 95 % interval, in standard errors. Beyond the table it uses
// the Cornish-Fisher expansion, accurate to 0.001 (Abramowitz and Stegun, 26.7.5).
func tQuantile(freedom int) float64 {
	if freedom <= len(tQuantiles) {
		return tQuantiles[freedom-1]
	}
	const z = 1.959964
	v := float64(freedom)
	const z3, z5 = z * z * z, z * z * z * z * z
	return z + (z3+z)/(4*v) + (5*z5+16*z3+3*z)/(96*v*v)
}
