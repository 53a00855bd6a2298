// Package testbinary builds the warifu program for tests that start it as a separate process.
// It keeps the released names of internal/testbinary.
package testbinary

import (
	"testing"

	"github.com/warifu/warifu/internal/testbinary"
)

// Build returns the path of a binary built from the working tree.
func Build() (string, error) { return testbinary.Build() }

// Track makes the test's cached result depend on the program's sources.
func Track(t testing.TB) {
	t.Helper()
	testbinary.Track(t)
}
