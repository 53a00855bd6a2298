package main

import "testing"

// A mutant is a deliberate bug, applied to the source by text replacement, that the simulation should
// find. CI does not run the mutants, so only this test notices when one no longer matches the source.
func TestEveryMutantApplies(t *testing.T) {
	t.Parallel()
	for _, m := range mutants {
		if _, err := m.apply("../../../.."); err != nil {
			t.Errorf("%s: %v", m.name, err)
		}
	}
}
