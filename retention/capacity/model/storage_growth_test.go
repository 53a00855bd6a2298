//go:build !race

package model

import (
	"strings"
	"testing"
)

// Disk use is a sawtooth, because of flushes and compactions. A settled sample is one
// taken after a flush, and the swing is the height of the teeth. Samples up to 300,000 keys must
// predict a million within 10 %. The true size there is 4 MB + 156 bytes per key = 160 MB.
func TestGrowthFitExtrapolatesSawtoothDiskUse(t *testing.T) {
	t.Parallel()
	r := newRand(t)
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
		bytes := g.Line.At(1_000_000)
		wantNear(t, "a million keys", bytes, 160e6, 0.10)
		if settled {
			wantNear(t, "settled", bytes, 160e6, 0.02)
			wantNear(t, "swing", g.Swing, top, 0.15)
		}
	}
}

func TestGrowthFitPrefersSettledSamples(t *testing.T) {
	t.Parallel()
	g, err := FitGrowth([]Sample{{Keys: 1000, Bytes: 5e5, Settled: true}, {Keys: 2000, Bytes: 7e5, Settled: true}, {Keys: 2000, Bytes: 9e5}})
	if err != nil {
		t.Fatal(err)
	}
	wantNear(t, "bytes per key", g.Line.Slope, 200, 1e-9)
	wantNear(t, "fixed bytes", g.Line.Intercept, 3e5, 1e-9)
	wantNear(t, "swing", g.Swing, 2e5, 1e-9)
	r := g.Record("embedded")
	if r.Bytes != g.Line.Slope || r.Store != "embedded" || !strings.Contains(r.Source, "after a flush") || !strings.Contains(r.Source, "(2 samples)") {
		t.Errorf("record size = %+v, want the slope, the store and a source with 2 samples after a flush", r)
	}
	// One settled sample does not define a line, so the fit uses all samples.
	g, err = FitGrowth([]Sample{{1000, 5e5, true}, {2000, 9e5, false}})
	if err != nil || g.Settled || !strings.Contains(g.Record("").Source, "between compactions") {
		t.Errorf("FitGrowth = %+v, %v; want a fit of unsettled samples", g, err)
	}
}

func TestGrowthFitRejectsInvalidOrShrinkingSamples(t *testing.T) {
	t.Parallel()
	_, err := FitGrowth([]Sample{{-1, nan, true}, {1, inf, true}})
	wantRejectedSettings(t, err, "samples[0].keys", "samples[0].bytes", "samples[1].bytes")
	_, err = FitGrowth([]Sample{{1, 1, true}, {1, 2, false}})
	wantRejectedSettings(t, err, "samples")
	_, err = FitGrowth([]Sample{{1, 2, true}, {2, 1, true}})
	wantRejectedSettings(t, err, "samples")
}
