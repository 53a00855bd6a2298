package report

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
)

// Number formats a rate or count with thousands separators. Only values below 100 get decimals.
func Number(v float64) string {
	switch size := math.Abs(v); {
	case math.IsNaN(v) || math.IsInf(v, 0):
		return "–"
	case v == 0:
		return "0"
	case size < 1:
		return strconv.FormatFloat(v, 'g', 2, 64)
	case size < 100 && v != math.Trunc(v):
		return strconv.FormatFloat(v, 'f', 1, 64)
	}
	return humanize.Commaf(math.RoundToEven(v))
}

// Took formats a duration to three significant digits.
func Took(d time.Duration) string {
	for _, u := range []struct {
		unit time.Duration
		name string
	}{{time.Second, "s"}, {time.Millisecond, "ms"}, {time.Microsecond, "µs"}} {
		if d >= u.unit {
			return threeDigits(float64(d)/float64(u.unit)) + " " + u.name
		}
	}
	return "0"
}

// Share formats a fraction as a percentage.
func Share(v float64) string {
	if v > 0 && v < 0.0001 {
		return "< 0.01 %"
	}
	return strconv.FormatFloat(100*v, 'f', decimals(100*v), 64) + " %"
}

func threeDigits(v float64) string { return strconv.FormatFloat(v, 'f', decimals(v), 64) }

func decimals(v float64) int {
	switch size := math.Abs(v); {
	case v == math.Trunc(v), size >= 99.95:
		return 0
	case size >= 9.995:
		return 1
	}
	return 2
}

// Counts formats counts as a list of names and numbers, highest first.
func Counts(counts map[string]int64) string {
	names := Names(counts)
	for i, name := range names {
		names[i] = fmt.Sprintf("%s %s", name, Number(float64(counts[name])))
	}
	return strings.Join(names, ", ")
}

// Names returns the keys of counts, highest count first.
func Names(counts map[string]int64) []string {
	names := slices.Collect(maps.Keys(counts))
	slices.SortFunc(names, func(x, y string) int {
		return cmp.Or(cmp.Compare(counts[y], counts[x]), cmp.Compare(x, y))
	})
	return names
}
