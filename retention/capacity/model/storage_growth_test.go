//go:build !race

package model

import (
	"strings"
	"testing"

	"github.com/warifu/warifu/retention/size"
)

// TestGrowthOfASawtooth: memory is written out and tables are merged now and
// then. Samples up to 300,000 keys say what a million takes within a tenth.
func TestGrowthOfASawtooth(t *testing.T) {
	t.Parallel()
	r := random(t)
	for _, settled := range []bool{true, false} {
		var samples []Sample
		top := 0.0
		for keys := 20_000.0; keys <= 300_000; keys += 20_000 {
			clean := 4e6 + 156*keys
			s := Sample{keys, clean + 3e6*r.Float64(), false}
			samples = append(samples, s)
			top = max(top, s.Bytes-clean)
			if settled {
				samples = append(samples, Sample{keys, clean * (1 + 0.002*r.NormFloat64()), true})
			}
		}
		g, err := FitGrowth(samples)
		if err != nil {
			t.Fatal(err)
		}
		if g.Settled != settled {
			t.Errorf("settled samples were used: %v, want %v", g.Settled, settled)
		}
		s, err := g.At(1_000_000, 0)
		if err != nil {
			t.Fatal(err)
		}
		near(t, "a million keys", s.Bytes, 160e6, 0.10)
		if !s.Measured || s.Low > s.Bytes || s.High < s.Bytes || s.Filter != size.FilterOf(1_000_000, 0.01) {
			t.Errorf("%+v", s)
		}
		near(t, "extrapolated", s.Extrapolated, 1e6/3e5, 1e-9)
		if settled {
			near(t, "settled", s.Bytes, 160e6, 0.02)
			near(t, "swing", g.Swing, top, 0.15)
			near(t, "peak", s.Peak, s.Bytes+g.Swing, 1e-9)
		}
	}
}

func TestGrowthOfTwoSamples(t *testing.T) {
	t.Parallel()
	g, err := FitGrowth([]Sample{{1000, 5e5, true}, {2000, 7e5, true}, {2000, 9e5, false}})
	if err != nil {
		t.Fatal(err)
	}
	near(t, "bytes per key", g.Line.Slope, 200, 1e-9)
	near(t, "there anyway", g.Line.Intercept, 3e5, 1e-9)
	near(t, "swing", g.Swing, 2e5, 1e-9)
	s, err := g.At(10_000, 1e-3)
	if err != nil {
		t.Fatal(err)
	}
	near(t, "bytes", s.Bytes, 2.3e6, 1e-9)
	near(t, "low", s.Low, 2.3e6*0.9, 1e-9)
	near(t, "high", s.High, 2.3e6*1.1, 1e-9)
	if s.Measured || s.Filter != size.FilterOf(10_000, 1e-3) {
		t.Errorf("%+v", s)
	}
	r := g.Record("embedded")
	if r.Bytes != g.Line.Slope || r.Store != "embedded" || !strings.Contains(r.Source, "after a flush") || !strings.Contains(r.Source, "(2 samples)") {
		t.Errorf("%+v", r)
	}
	// One settled sample makes no line: all are used.
	g, err = FitGrowth([]Sample{{1000, 5e5, true}, {2000, 9e5, false}})
	if err != nil || g.Settled || !strings.Contains(g.Record("").Source, "between compactions") {
		t.Errorf("%+v, %v", g, err)
	}
}

func TestGrowthRefuses(t *testing.T) {
	t.Parallel()
	_, err := FitGrowth([]Sample{{-1, nan, true}, {1, inf, true}})
	refused(t, err, "samples[0].keys", "samples[0].bytes", "samples[1].bytes")
	_, err = FitGrowth([]Sample{{1, 1, true}, {1, 2, false}})
	refused(t, err, "samples")
	_, err = FitGrowth([]Sample{{1, 2, true}, {2, 1, true}})
	refused(t, err, "samples")
	g, err := FitGrowth([]Sample{{1, 1, true}, {2, 2, true}})
	if err != nil {
		t.Fatal(err)
	}
	_, err = g.At(-1, nan)
	refused(t, err, "keys", "false_positives")
}
