package reliability_test

import (
	"context"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
)

const (
	// quickNemesisSeed draws the schedules, except in a soak run.
	quickNemesisSeed = 5928
	// drainTime allows for the last deliveries, and for the extra minute that a lease holder gets
	// after a database lock has blocked it.
	drainTime = 2 * waitTimeout
	// examplesMax bounds the violations of one class that are printed.
	examplesMax = 3
	warningsMax = 40
)

// Two servers share a replicated PostgreSQL under load. The nemesis injects random failovers,
// server pauses, locks, renames and key revocations. The ledger's checker then looks for repeated
// effects, wrong results, decreasing fencing tokens and accepted revoked keys.
// The seed fixes the schedules and the servers' settings. It cannot fix process timing.
func TestInvariantsHoldUnderRandomFailoversPausesAndLocks(t *testing.T) {
	t.Parallel()
	rng := nemesisRandom(t)
	rounds := quickOrSoak(4, 12) // each may add an alias, and a consumer can have 16
	n := newNemesis(t, rng, rounds)
	schedules := drawSchedules(forkRandom(rng), rounds)

	ctx, cancel := context.WithCancel(t.Context())
	var probers sync.WaitGroup
	// The history is judged even if a round ends the test.
	defer func() {
		cancel()
		probers.Wait()
		n.load.workers.Wait()
		n.ledger.check()
		n.ledger.report(t)
		if t.Failed() {
			n.logServerWarnings()
		}
	}()
	for server := range n.servers {
		probers.Go(func() { n.keys.run(ctx, server) })
	}
	n.load.start(ctx, forkRandom(rng))
	for i, s := range schedules {
		t.Logf("round %d", i+1)
		n.runRound(s)
	}
	deadline := time.AfterFunc(drainTime, cancel)
	defer deadline.Stop()
	n.load.drain(ctx, forkRandom(rng))
}

func nemesisRandom(t *testing.T) *rand.Rand {
	t.Helper()
	if os.Getenv(soakEnv) != "" || os.Getenv(testseed.Variable) != "" {
		return newRandom(t)
	}
	t.Logf("%s=%d", testseed.Variable, quickNemesisSeed)
	return rand.New(rand.NewPCG(quickNemesisSeed, quickNemesisSeed))
}

func newNemesis(t *testing.T, rng *rand.Rand, rounds int) *nemesis {
	t.Helper()
	// The servers use no connection pooler, and respond to lost commits as they do by default.
	inst := newReplicatedInstallation(t, false, func(h *host) {
		if rng.IntN(4) == 0 {
			h.set("filter", `"off"`) // the Bloom filter
		}
	})
	inst.change("consumers", "put", firstName, "--tenant", "acme", "--result-bytes-max", strconv.Itoa(resultLimit))
	// A server that accepts this key has loaded the consumer too.
	inst.clients = inst.clientsWith(inst.issueKey("create", "--tenant", "acme", "--scope", "claim,read"))
	n := &nemesis{replicatedInstallation: inst, rng: forkRandom(rng), ledger: newFaultLedger()}
	for _, server := range inst.servers {
		n.operators = append(n.operators, inst.operatorAt(server))
	}
	n.keys = newKeyProber(inst, n.ledger, rounds)
	n.load = newWorkload(inst, n.ledger)
	var err error
	n.sentinel, err = inst.clients[0].claimNew(firstName)
	noError(t, err)
	noError(t, inst.clients[0].complete(n.sentinel))
	return n
}

// report fails the test for each class of violation, and if the run was too idle to show any.
func (l *faultLedger) report(t *testing.T) {
	t.Helper()
	var completed, runs int
	for _, e := range l.events {
		runs += len(e.runs)
		if e.firstCompletion() != nil {
			completed++
		}
	}
	t.Logf("%d events, %d completed, %d grants, %d probes of revoked keys", len(l.events), completed, runs, len(l.probes))
	if completed < len(l.events)/10 {
		t.Errorf("%d of %d events completed, want at least a tenth", completed, len(l.events))
	}
	for _, class := range slices.Sorted(maps.Keys(l.violations)) {
		all := l.violations[class]
		t.Errorf("violation %s (%d):\n%s", class, len(all), strings.Join(all[:min(len(all), examplesMax)], "\n"))
	}
}

// logServerWarnings prints what the end of a server's log omits, which is full of refused probes.
func (n *nemesis) logServerWarnings() {
	n.t.Logf("the run began at %s", n.ledger.start.UTC().Format(time.RFC3339Nano))
	for i, server := range n.servers {
		warnings := slices.DeleteFunc(strings.Split(server.Output(), "\n"), func(line string) bool {
			return strings.Contains(line, `"level":"INFO"`) || strings.Contains(line, `"msg":"call failed"`)
		})
		n.t.Logf("warnings of server %d:\n%s", i, strings.Join(warnings[:min(len(warnings), warningsMax)], "\n"))
	}
}
