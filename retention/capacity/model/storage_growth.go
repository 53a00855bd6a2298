package model

import (
	"fmt"

	"github.com/warifu/warifu/retention/size"
)

// Sample is the store's size at one time during a load test.
type Sample struct {
	Keys  float64 `json:"keys"`
	Bytes float64 `json:"bytes"`
	// Settled is true if flushes and compaction or vacuum had finished.
	Settled bool `json:"settled"`
}

// Growth is a least-squares line of stored bytes against keys. It is fitted to the settled samples
// if they have at least two different key counts, and otherwise to all samples. Swing is the
// largest excess of a sample over the line, in bytes. Disks need that much extra space between
// compactions.
type Growth struct {
	Line    Line    `json:"line"`
	Settled bool    `json:"settled"`
	Swing   float64 `json:"swing"`
	// KeysMost is the largest key count sampled.
	KeysMost float64 `json:"keys_most"`
}

// FitGrowth fits the line. It needs two different key counts and a positive slope.
func FitGrowth(samples []Sample) (Growth, error) {
	var errs settingErrors
	for i, s := range samples {
		errs.within(fmt.Sprintf("samples[%d].keys", i), s.Keys, 0, 1e15)
		errs.within(fmt.Sprintf("samples[%d].bytes", i), s.Bytes, 0, 1e18)
	}
	if errs != nil {
		return Growth{}, errs.err()
	}
	keys, bytes := series(samples, true)
	g := Growth{Settled: distinct(keys) >= 2}
	if !g.Settled {
		keys, bytes = series(samples, false)
	}
	line, err := fitLine("samples", "numbers of keys", keys, bytes)
	if err != nil {
		return Growth{}, err
	}
	errs.require(line.Slope > 0, "samples", "the store size does not grow with the number of keys (%.1f bytes per key)", line.Slope)
	g.Line = line
	for _, s := range samples {
		g.Swing, g.KeysMost = max(g.Swing, s.Bytes-line.At(s.Keys)), max(g.KeysMost, s.Keys)
	}
	return g, errs.err()
}

func series(samples []Sample, settled bool) (keys, bytes []float64) {
	for _, s := range samples {
		if s.Settled || !settled {
			keys, bytes = append(keys, s.Keys), append(bytes, s.Bytes)
		}
	}
	return keys, bytes
}

// Record returns the line's slope, in bytes per record, as input for the storage calculator
// size.Of. It ignores the store's fixed overhead (the intercept), so it suits large key counts.
func (g *Growth) Record(store string) size.Measured {
	how := "all samples of the run, including those between compactions"
	if g.Settled {
		how = "samples taken after a flush and compaction"
	}
	return size.Measured{Store: store, Bytes: g.Line.Slope, Source: fmt.Sprintf(
		"measured: bytes per key, by least squares over %s (%d samples)", how, len(g.Line.Residuals))}
}
