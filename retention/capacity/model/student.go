package model

// tQuantiles are the 97.5 % quantiles of Student's t for 1-15 degrees of freedom:
// of any table of it.
var tQuantiles = [...]float64{12.706, 4.303, 3.182, 2.776, 2.571, 2.447, 2.365, 2.306, 2.262, 2.228, 2.201, 2.179, 2.160, 2.145, 2.131}

// tQuantile is how many standard errors to each side hold 95 %. For more
// than fifteen degrees of freedom it is the expansion about the normal quantile z of Cornish
// and Fisher, within 0.001 there (Abramowitz and Stegun, 26.7.5).
func tQuantile(freedom int) float64 {
	if freedom <= len(tQuantiles) {
		return tQuantiles[freedom-1]
	}
	const z = 1.959964
	v := float64(freedom)
	const z3, z5 = z * z * z, z * z * z * z * z
	return z + (z3+z)/(4*v) + (5*z5+16*z3+3*z)/(96*v*v)
}
