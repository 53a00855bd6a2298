package model

import (
	"fmt"

	"github.com/warifu/warifu/retention/size"
)

// GrowthSpread is the share by which growth is said to be uncertain where its
// residuals say nothing. It is a statement, and no measurement.
const GrowthSpread = 0.10

// Sample is what a store took at some time of a run.
type Sample struct {
	Keys  float64 `json:"keys"`
	Bytes float64 `json:"bytes"`
	// Settled: taken after memory was written out and compaction or vacuum had come
	// to rest. Others are somewhere on the sawtooth of compaction.
	Settled bool `json:"settled"`
}

// Growth is bytes = what is there anyway + bytes per key × keys, by least
// squares. It is fitted to the settled samples if they have two different
// numbers of keys, otherwise to all: then it runs through the middle of the
// sawtooth. Swing is how far the highest sample of all, settled or not, was
// above it; disks have to hold that too.
type Growth struct {
	Line    Line    `json:"line"`
	Settled bool    `json:"settled"`
	Swing   float64 `json:"swing"`
	// KeysMost is the most keys of any sample: beyond it is extrapolation.
	KeysMost float64 `json:"keys_most"`
}

// FitGrowth needs samples at two different numbers of keys, and growth.
func FitGrowth(samples []Sample) (Growth, error) {
	var f settingErrors
	for i, s := range samples {
		f.within(fmt.Sprintf("samples[%d].keys", i), s.Keys, 0, 1e15)
		f.within(fmt.Sprintf("samples[%d].bytes", i), s.Bytes, 0, 1e18)
	}
	if f != nil {
		return Growth{}, f.err()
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
	f.require(line.Slope > 0, "samples", "the store size does not grow with the number of keys (%.1f bytes per key)", line.Slope)
	g.Line = line
	for _, s := range samples {
		g.Swing, g.KeysMost = max(g.Swing, s.Bytes-line.At(s.Keys)), max(g.KeysMost, s.Keys)
	}
	return g, f.err()
}

// series is of the settled samples, or of all.
func series(samples []Sample, settled bool) (keys, bytes []float64) {
	for _, s := range samples {
		if s.Settled || !settled {
			keys, bytes = append(keys, s.Keys), append(bytes, s.Bytes)
		}
	}
	return keys, bytes
}

// Stored is what a store takes with so many keys.
type Stored struct {
	Keys int64 `json:"keys"`
	// Bytes is on the line, Low and High are where 95 of 100 measurements would be
	// if it goes on as it is; Measured is false where they are GrowthSpread instead.
	Bytes    float64 `json:"bytes"`
	Low      float64 `json:"low"`
	High     float64 `json:"high"`
	Measured bool    `json:"interval_measured"`
	// Peak is Bytes and the swing that was seen. Larger stores merge larger tables:
	// size.OverheadDefault remains a better guess for what was not measured.
	Peak   float64     `json:"peak"`
	Filter size.Filter `json:"filter"`
	// Extrapolated is how many times the keys that were measured this is.
	Extrapolated float64 `json:"extrapolated"`
}

// At says what keys take, and how large a filter is that takes falsePositives of
// new keys for seen; size.FalsePositivesDefault when 0.
func (g *Growth) At(keys int64, falsePositives float64) (Stored, error) {
	if falsePositives == 0 {
		falsePositives = size.FalsePositivesDefault
	}
	var f settingErrors
	f.require(keys >= 0 && keys <= 1e15, "keys", "%d is not within 0-1e15", keys)
	f.within("false_positives", falsePositives, 1e-9, 0.5)
	if err := f.err(); err != nil {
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

// Record is the slope as what one record takes, for size.Of. What is there anyway
// is left out, so it is for many keys.
func (g *Growth) Record(store string) size.Measured {
	how := "all samples of the run, including those between compactions"
	if g.Settled {
		how = "samples taken after a flush and compaction"
	}
	return size.Measured{Store: store, Bytes: g.Line.Slope, Source: fmt.Sprintf(
		"measured: bytes per key, by least squares over %s (%d samples)", how, len(g.Line.Residuals))}
}
