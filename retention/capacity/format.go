package capacity

import (
	"math"
	"strconv"
	"strings"

	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/retention/size"
)

// Amount formats a value with its unit. Byte sizes use powers of 1024.
func Amount(v float64, unit string) string {
	switch unit {
	case "B", "B/s":
		return format.Size(v) + strings.TrimPrefix(unit, "B")
	case "bit/s":
		return format.Scaled(v, 1000, " ", " k", " M", " G", " T", " P") + unit
	case string(size.UnitPerSecond):
		return number(v) + "/s"
	}
	return strings.TrimSpace(number(v) + " " + unit)
}

// number formats v as "12.3", "12,345" or "12.3 million", depending on its size.
func number(v float64) string {
	switch whole := math.RoundToEven(v); {
	case whole >= 1e6:
		return format.Scaled(v/1e6, 1000, " million", " billion", " trillion")
	case whole >= 1000:
		digits := strconv.FormatFloat(whole, 'f', 0, 64)
		return digits[:len(digits)-3] + "," + digits[len(digits)-3:]
	}
	return format.Scaled(v, 1000, "")
}
