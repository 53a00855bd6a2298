package capacity

import (
	"math"
	"strconv"
	"strings"

	"github.com/warifu/warifu/retention/size"
)

// Amount formats a value with its unit. Byte sizes use powers of 1024.
func Amount(v float64, unit string) string {
	switch unit {
	case "B", "B/s":
		return scaled(v, 1024, " ", " Ki", " Mi", " Gi", " Ti", " Pi", " Ei") + unit
	case "bit/s":
		return scaled(v, 1000, " ", " k", " M", " G", " T", " P") + unit
	case string(size.UnitPerSecond):
		return number(v) + "/s"
	}
	return strings.TrimSpace(number(v) + " " + unit)
}

// number formats v as "12.3", "12,345" or "12.3 million", depending on its size.
func number(v float64) string {
	switch whole := math.RoundToEven(v); {
	case whole >= 1e6:
		return scaled(v/1e6, 1000, " million", " billion", " trillion")
	case whole >= 1000:
		digits := strconv.FormatFloat(whole, 'f', 0, 64)
		return digits[:len(digits)-3] + "," + digits[len(digits)-3:]
	}
	return threeDigits(v)
}

// scaled divides v by base until it is below base, and appends the matching suffix.
func scaled(v, base float64, suffixes ...string) string {
	for ; math.Round(v) >= base && len(suffixes) > 1; suffixes = suffixes[1:] {
		v /= base
	}
	return threeDigits(v) + suffixes[0]
}

func threeDigits(v float64) string {
	if v >= 100 { // %g would write 999.6 as 1e+03
		return strconv.FormatFloat(v, 'f', 0, 64)
	}
	return strconv.FormatFloat(v, 'g', 3, 64)
}

func bytesText(v float64) string { return Amount(v, string(size.UnitBytes)) }

func plural(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return strconv.Itoa(n) + " " + many
}
