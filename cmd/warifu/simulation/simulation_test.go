package simulation

import (
	"fmt"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage/storagetest"
)

const (
	soakDefault     = 5 * time.Minute
	violationsShown = 3 // of each rule
)

// Each seed runs real servers and SDK clients on virtual time, through two hours of overlapping faults. The
// judge then fails the test for any repeated, lost or stalled event that the guarantees do not allow. The
// fixed seeds must also exercise each feature that the test lists.
func TestSimulation(t *testing.T) {
	tuneRuntime(t)
	switch {
	case os.Getenv(testseed.Variable) != "":
		runSeed(t, testseed.New(t))
	case os.Getenv("WARIFU_SOAK") != "":
		soak(t)
	default:
		if !testing.Short() && !storagetest.RaceDetector { // the detector makes a seed up to ten times slower
			runFixedSeeds(t)
		}
		// In this seed, workers look up whether an effect happened. Each result of a lookup must occur.
		got := runSeed(t, recoverySeed) // nil if -run excludes it
		for _, a := range []lookupResult{effectFound, effectMissing, lookupFailed} {
			if got != nil && got["lookup: "+string(a)] == 0 {
				t.Errorf("choose another recovery seed: no lookup %s", a)
			}
		}
		runBatchSeed(t)
	}
}

func runBatchSeed(t *testing.T) {
	t.Helper()
	got := runSeed(t, batchSeed) // nil if -run excludes it
	for _, name := range []string{"a shared run succeeds", "a shared run fails", "success after a split", "a healthy event's outcome is unknown"} {
		if got != nil && got["batch: "+name] == 0 {
			t.Errorf("choose another batch seed: it has no %q", name)
		}
	}
}

func runFixedSeeds(t *testing.T) {
	t.Helper()
	total, all := counts{}, true
	for _, seed := range fixedSeeds {
		got := runSeed(t, seed) // nil if -run excludes it
		all = all && got != nil
		total.add(got)
	}
	// The judge counts runs by the features that they used: observe mode, a renamed consumer,
	// each way to call the SDK, and steps.
	wanted := []string{
		"run: observed", "run: under an alias", "repeat: the second run was observed",
		"run: Do", "run: Claim", "run: Do with the caller's attempt ID", "run: Claim with the caller's attempt ID",
		"step: called via queue", "step: called via middleware", "step: called via caller", "step: replayed",
		"step lookup: " + string(effectFound), "step lookup: " + string(effectMissing), "step lookup: " + string(lookupFailed),
	}
	for _, name := range wanted {
		if all && total[name] == 0 {
			t.Errorf("choose other seeds: these have no %q", name)
		}
	}
	t.Log(total)
}

// soak runs new seeds for WARIFU_SIMULATE.
func soak(t *testing.T) {
	t.Helper()
	duration := soakDefault
	if text := os.Getenv("WARIFU_SIMULATE"); text != "" {
		var err error
		if duration, err = time.ParseDuration(text); err != nil || duration <= 0 {
			t.Fatalf("WARIFU_SIMULATE must be a duration such as 30m, not %q", text)
		}
	}
	total := counts{}
	for seed, end := testseed.New(t), time.Now().Add(duration); time.Now().Before(end) && !t.Failed(); seed++ {
		total["seeds"]++
		total.add(runSeed(t, seed))
	}
	t.Log(total)
	t.Log(total.people())
}

func runSeed(t *testing.T, seed uint64) counts {
	t.Helper()
	var v verdict
	t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			sim := newSimulation(t, newPlan(seed))
			defer sim.close()
			sim.run()
			v = sim.ledger.judge()
			t.Log(v.counts.people())
			shown := map[rule]int{}
			for _, found := range v.violations {
				if shown[found.rule]++; shown[found.rule] <= violationsShown {
					t.Errorf("%s: %s\n%s", found.rule, found.text, sim.ledger.timeline(found.event))
				}
			}
			if t.Failed() {
				t.Logf("%d violations; replay with %s=%d\n%s", len(v.violations), testseed.Variable, seed, sim.plan)
			}
		})
	})
	return v.counts
}
