package sqlstore_test

import (
	"math/rand/v2"
	"os"
	"testing"

	"github.com/warifu/warifu/storage/storagetest/testseed"
)

// historiesShort is how many random histories an ordinary run makes; a long one
// makes rapid's own number. Each opens a store for every way of running it.
const historiesShort = 1

// soak: the long form of tests that have one.
func soak() bool { return os.Getenv("WARIFU_SOAK") != "" }

// sampler says which cells of a matrix of faults are run: in an ordinary run every
// second, by chance, and all of them in a long one.
func sampler(t *testing.T) func() bool {
	t.Helper()
	seed := testseed.New(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	return func() bool { return soak() || rng.IntN(2) == 0 }
}
