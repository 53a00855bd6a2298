// Package testseed gives randomized tests a seed with which a failure can be reproduced.
package testseed

import (
	"math/rand/v2"
	"os"
	"strconv"
)

// Variable is the environment variable that fixes the seed.
const Variable = "WARIFU_TEST_SEED"

// T is the part of testing.TB that New uses.
type T interface {
	Helper()
	Logf(format string, args ...any)
	Fatalf(format string, args ...any)
}

// New returns the value of WARIFU_TEST_SEED, or a random seed if it is unset. It logs
// "WARIFU_TEST_SEED=<seed>", so that the run can be repeated.
func New(t T) uint64 {
	t.Helper()
	seed := rand.Uint64()
	if text := os.Getenv(Variable); text != "" {
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			t.Fatalf("%s must be an unsigned decimal integer: %v", Variable, err)
		}
	}
	t.Logf("%s=%d", Variable, seed)
	return seed
}
