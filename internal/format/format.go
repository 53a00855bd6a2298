// Package format writes counts and amounts for people. It exists because the retention packages may
// import no library, and because go-humanize rounds sizes to two digits.
package format

import (
	"fmt"
	"math"
	"strconv"
)

// Plural returns n followed by one if n is 1, and otherwise by many.
func Plural[N ~int | ~int64 | ~uint64](n N, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}

// Size formats a number of bytes in powers of 1024, rounded to three digits.
func Size(bytes float64) string {
	return Scaled(bytes, 1024, " B", " KiB", " MiB", " GiB", " TiB", " PiB", " EiB")
}

// Scaled divides v by base until it is below base, rounds it to three digits, and appends the
// matching suffix.
func Scaled(v, base float64, suffixes ...string) string {
	for ; math.Round(v) >= base && len(suffixes) > 1; suffixes = suffixes[1:] {
		v /= base
	}
	if v >= 100 { // %g would write 999.6 as 1e+03
		return strconv.FormatFloat(v, 'f', 0, 64) + suffixes[0]
	}
	return strconv.FormatFloat(v, 'g', 3, 64) + suffixes[0]
}
