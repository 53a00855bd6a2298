package storagetest

import (
	"flag"
	"os"
	"strconv"
	"testing"
)

// SetChecks makes each property test (package rapid) run n cases, unless WARIFU_SOAK or a rapid
// flag overrides it. Call it from TestMain. Under -short, rapid divides the cases by 5 and the
// steps by 2. SetChecks cancels that out, so that the short tests still run n full cases.
func SetChecks(n int) {
	flag.Parse()
	given := os.Getenv("WARIFU_SOAK") != ""
	flag.Visit(func(f *flag.Flag) { given = given || f.Name == "rapid.checks" || f.Name == "rapid.steps" })
	if given {
		return
	}
	steps := 30 // rapid's default
	if testing.Short() {
		n, steps = 5*n, 2*steps
	}
	for name, value := range map[string]int{"rapid.checks": n, "rapid.steps": steps} {
		if err := flag.Set(name, strconv.Itoa(value)); err != nil {
			panic(err)
		}
	}
}
