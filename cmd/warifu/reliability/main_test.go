package reliability_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"testing"

	"go.uber.org/goleak"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/internal/testbinary"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
	"github.com/warifu/warifu/storage/storagetest/testseed"
)

// Variables of the tests' own. No child sees a WARIFU_ one: the program refuses
// those that it does not know.
const (
	asWorker = "GO_TEST_AS_WORKER" // a worker's orders: the test binary is that worker
	soak     = "WARIFU_SOAK"       // not empty: the long form
	prebuilt = "WARIFU_BINARY"     // the absolute path of a program to test instead of the working tree's
)

// soakFactor is how much longer the long form is.
const soakFactor = 8

// program is the path of the program under test, built once.
var program string

func TestMain(m *testing.M) {
	if orders := os.Getenv(asWorker); orders != "" {
		os.Exit(work(orders))
	}
	clitest.RunInParallel(4)
	os.Exit(testAll(m))
}

func testAll(m *testing.M) int {
	program = os.Getenv(prebuilt)
	if program == "" {
		var err error
		if program, err = testbinary.Build(); err != nil {
			return failedMain(err)
		}
	}
	if code := testdb.Run(m); code != 0 {
		return code
	}
	if err := goleak.Find(); err != nil {
		return failedMain(err)
	}
	return 0
}

func failedMain(err error) int {
	fmt.Fprintln(os.Stderr, err)
	return 1
}

// times is n, or many times n in the long form.
func times(n int) int { return repeats(n, n*soakFactor) }

// repeats selects the number of repetitions of the quick or the long form.
func repeats(quick, long int) int {
	if os.Getenv(soak) != "" {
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

// fork is a source of its own for one goroutine.
func fork(rng *rand.Rand) *rand.Rand { return rand.New(rand.NewPCG(rng.Uint64(), rng.Uint64())) }

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
