package sqlstore_test

import (
	"math/rand/v2"
	"os"
	"testing"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
)

// historiesShort is the number of random histories in an ordinary run. A soak run uses rapid's
// default. Each history opens one store per configuration.
const historiesShort = 1

// soak reports whether tests should run their long form.
func soak() bool { return os.Getenv("WARIFU_SOAK") != "" }

// sampler selects the cases of a fault matrix: a random half, or all of them in a soak run.
func sampler(t *testing.T) func() bool {
	t.Helper()
	seed := testseed.New(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	return func() bool { return soak() || rng.IntN(2) == 0 }
}
