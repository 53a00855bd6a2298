package storagetest

import (
	"flag"
	"os"
	"strconv"
	"testing"
)

// SetChecks makes each rapid property run n cases, unless WARIFU_SOAK or
// -rapid.checks is set. Call it from TestMain. It cancels the reduction that
// rapid applies under -short, because that is the only tier that runs all n.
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
