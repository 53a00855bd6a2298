package reliability_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"testing"

	"go.uber.org/goleak"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/internal/testbinary"
	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// Environment variables of the tests. Child processes get no WARIFU_ variable, because the
// program rejects unknown ones.
const (
	workerEnv = "GO_TEST_AS_WORKER" // a workerConfig as JSON; the test binary then acts as that worker
	soakEnv   = "WARIFU_SOAK"       // if set, the tests run much longer
	binaryEnv = "WARIFU_BINARY"     // the absolute path of a program to test instead of the working tree's
)

// soakFactor is how many times longer a soak run is.
const soakFactor = 8

// currentProgram is the path of the binary under test, built once.
var currentProgram string

func TestMain(m *testing.M) {
	if config := os.Getenv(workerEnv); config != "" {
		os.Exit(runWorker(config))
	}
	clitest.RunInParallel(4)
	os.Exit(runTests(m))
}

func runTests(m *testing.M) int {
	currentProgram = os.Getenv(binaryEnv)
	if currentProgram == "" {
		var err error
		if currentProgram, err = testbinary.Build(); err != nil {
			return exitCodeFor(err)
		}
	}
	if code := testdb.Run(m); code != 0 {
		return code
	}
	if err := goleak.Find(); err != nil {
		return exitCodeFor(err)
	}
	return 0
}

func exitCodeFor(err error) int {
	fmt.Fprintln(os.Stderr, err)
	return 1
}

// soakScaled returns n, multiplied by soakFactor in a soak run.
func soakScaled(n int) int { return quickOrSoak(n, n*soakFactor) }

// quickOrSoak returns long in a soak run, and quick otherwise.
func quickOrSoak(quick, long int) int {
	if os.Getenv(soakEnv) != "" {
		return long
	}
	return quick
}

// newRandom can be replayed from its seed. Process and network timing cannot.
func newRandom(t *testing.T) *rand.Rand {
	t.Helper()
	seed := testseed.New(t)
	return rand.New(rand.NewPCG(seed, seed))
}

// forkRandom derives a separate generator for one goroutine.
func forkRandom(rng *rand.Rand) *rand.Rand { return rand.New(rand.NewPCG(rng.Uint64(), rng.Uint64())) }

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
