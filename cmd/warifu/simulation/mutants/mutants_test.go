package main

import "testing"

// CI does not run the mutants, so only this test notices that the code under one has changed.
func TestEveryMutantApplies(t *testing.T) {
	t.Parallel()
	for _, m := range mutants {
		if _, err := m.apply("../../../.."); err != nil {
			t.Errorf("%s: %v", m.name, err)
		}
	}
}
