package model

import (
	"cmp"
	"fmt"

	"github.com/warifu/warifu/retention/size"
)

// GrowthSpread is the relative error assumed for a predicted store size when there are too few
// samples to estimate the error.
const GrowthSpread = 0.10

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

// Stored is the predicted store size for a key count.
type Stored struct {
	Keys int64 `json:"keys"`
	// Bytes is the estimate, and Low and High are its 95 % prediction interval. If Measured is
	// false, the interval is ±GrowthSpread instead.
	Bytes    float64 `json:"bytes"`
	Low      float64 `json:"low"`
	High     float64 `json:"high"`
	Measured bool    `json:"interval_measured"`
	// Peak is Bytes plus Growth.Swing. For a store larger than the one measured, Peak is too low,
	// because compactions grow with the store. Multiply Bytes by size.OverheadDefault in that case.
	Peak   float64     `json:"peak"`
	Filter size.Filter `json:"filter"`
	// Extrapolated is the ratio of Keys to the largest key count sampled.
	Extrapolated float64 `json:"extrapolated"`
}

// At predicts the store and Bloom filter sizes for a key count. falsePositives defaults to
// size.FalsePositivesDefault.
func (g *Growth) At(keys int64, falsePositives float64) (Stored, error) {
	falsePositives = cmp.Or(falsePositives, size.FalsePositivesDefault)
	var errs settingErrors
	errs.require(keys >= 0 && keys <= 1e15, "keys", "%d is not within 0-1e15", keys)
	errs.within("false_positives", falsePositives, 1e-9, 0.5)
	if err := errs.err(); err != nil {
		return Stored{}, err
	}
	bytes := max(0, g.Line.At(float64(keys)))
	s := Stored{Keys: keys, Bytes: bytes, Peak: bytes + g.Swing, Filter: size.FilterOf(keys, falsePositives), Extrapolated: float64(keys) / g.KeysMost}
	if s.Low, s.High, s.Measured = g.Line.Interval(float64(keys)); !s.Measured {
		s.Low, s.High = bytes*(1-GrowthSpread), bytes*(1+GrowthSpread)
	}
	s.Low = max(0, s.Low)
	return s, nil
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
