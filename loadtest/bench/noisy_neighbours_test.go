package main

import (
	"path/filepath"
	"testing"
)

// This is a smoke test. A side is one of the configurations that the experiment compares.
func TestNeighboursExperimentMeasuresEverySide(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs /proc")
	}
	e := experiment{name: "neighbours", build: neighbours}
	f := &fixture{name: e.name, dir: filepath.Join(t.TempDir(), e.name), opts: &options{pairs: 1, seconds: 0.1}}
	r, err := f.run(t.Context(), e, func(line string) { t.Log(line) })
	if err != nil {
		t.Fatal(err)
	}
	for _, side := range r.Order {
		if len(r.Samples[side]) != 1 || r.Samples[side][0].Ops == 0 {
			t.Errorf("%s: samples of side %s = %+v, want one with operations", e.name, side, r.Samples[side])
		}
	}
	if err := f.close(); err != nil {
		t.Error(err)
	}
}
