package html

import (
	"fmt"
	"math"
	"strconv"

	"github.com/warifu/warifu/internal/format"
)

// axis maps values to pixels.
type axis struct {
	low, high float64
	log       bool
	from, to  float64 // pixel positions of low and high
}

// newAxis returns an axis that covers the plottable values. If there are none, it spans 0 to 1, or
// 1 to 10 if it is logarithmic.
func newAxis(values []float64, log bool, from, to float64) axis {
	a := axis{low: math.Inf(1), high: math.Inf(-1), log: log, from: from, to: to}
	for _, v := range values {
		if plottable(v, log) {
			a.low, a.high = min(a.low, v), max(a.high, v)
		}
	}
	switch {
	case a.low > a.high && log:
		a.low, a.high = 1, 10
	case a.low > a.high:
		a.low, a.high = 0, 1
	case log: // round outward to powers of ten
		a.low, a.high = math.Pow(10, math.Floor(math.Log10(a.low))), math.Pow(10, math.Ceil(math.Log10(a.high)))
		if a.low == a.high {
			a.high *= 10
		}
	default: // a linear axis starts at zero
		if a.low, a.high = 0, a.high*1.05; a.high <= 0 {
			a.high = 1
		}
	}
	return a
}

func plottable(v float64, log bool) bool {
	return !math.IsNaN(v) && !math.IsInf(v, 0) && (!log || v > 0)
}

// at returns the pixel position of v, clamped to the axis.
func (a axis) at(v float64) float64 {
	part := (v - a.low) / (a.high - a.low)
	if a.log {
		part = (math.Log10(v) - math.Log10(a.low)) / (math.Log10(a.high) - math.Log10(a.low))
	}
	return a.from + (a.to-a.from)*min(max(part, 0), 1)
}

// ticksMax limits the ticks so that their labels do not overlap.
const ticksMax = 7

type tick struct {
	At    float64
	Label string
}

func (a axis) ticks(format func(float64) string) []tick {
	if a.log {
		return a.logTicks(format)
	}
	return a.linearTicks(niceStep((a.high-a.low)/ticksMax), format)
}

// byteTicks returns ticks at round numbers of the displayed unit, such as MiB.
func (a axis) byteTicks() []tick {
	unit := 1.0
	for a.high/unit >= 1024 && unit < 1<<50 {
		unit *= 1024
	}
	return a.linearTicks(niceStep(a.high/unit/ticksMax)*unit, format.Size)
}

func (a axis) linearTicks(step float64, format func(float64) string) []tick {
	var ticks []tick
	for n := 0; n <= 4*ticksMax && float64(n)*step <= a.high; n++ {
		if v := float64(n) * step; v >= a.low {
			ticks = append(ticks, tick{a.at(v), format(v)})
		}
	}
	return ticks
}

func (a axis) logTicks(format func(float64) string) []tick {
	var ticks []tick
	decadesPerTick := int(math.Ceil((math.Log10(a.high) - math.Log10(a.low)) / ticksMax))
	for n := 0; n <= ticksMax; n++ {
		v := a.low * math.Pow(10, float64(n*max(decadesPerTick, 1)))
		if v > a.high*1.001 {
			break
		}
		ticks = append(ticks, tick{a.at(v), format(v)})
	}
	return ticks
}

// niceStep rounds up to 1, 2 or 5 times a power of ten.
func niceStep(least float64) float64 {
	power := math.Pow(10, math.Floor(math.Log10(least)))
	for _, n := range []float64{1, 2, 5} {
		if n*power >= least {
			return n * power
		}
	}
	return 10 * power
}

// timeSteps are the tick spacings for a time axis, in seconds.
var timeSteps = []float64{1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 14400, 21600, 43200, 86400}

func (a axis) timeTicks() []tick {
	for _, step := range timeSteps {
		if (a.high-a.low)/step <= ticksMax {
			return a.linearTicks(step, formatElapsed)
		}
	}
	return a.linearTicks(niceStep((a.high-a.low)/ticksMax/86400)*86400, formatElapsed)
}

// formatElapsed formats elapsed seconds as "45 s", "2:30" or "1:15:00".
func formatElapsed(s float64) string {
	n := int(s)
	switch {
	case n < 60:
		return strconv.Itoa(n) + " s"
	case n < 3600:
		return fmt.Sprintf("%d:%02d", n/60, n%60)
	}
	return fmt.Sprintf("%d:%02d:%02d", n/3600, n/60%60, n%60)
}
