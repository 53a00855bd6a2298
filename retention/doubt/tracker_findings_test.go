package doubt_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// A claim is in doubt when its lease expires under the HOLD policy. The Tracker counts each consumer's
// claims in doubt, and keeps one finding (a problem report for operators) with that count.
// expireLeases(tenant, n) creates n such claims, and wantFinding(state, count) checks the finding.

func TestFindingClosesWithTheLastClaimByAnyRoute(t *testing.T) {
	t.Parallel()
	swap := func(kind claim.SwapKind) func(*cluster, *claim.Record) {
		return func(c *cluster, r *claim.Record) { c.swap(kind, r) }
	}
	late := func(kind claim.TransitionKind, done *claim.Completion) func(*cluster, *claim.Record) {
		return func(c *cluster, r *claim.Record) {
			tr := claim.Transition{Kind: kind, Key: r.Key, Attempt: r.AttemptID, Fence: r.Fence, Completion: done}
			if err := checkApplied(c.store.Transition(c.t.Context(), []claim.Transition{tr})); err != nil {
				c.t.Fatal(err)
			}
		}
	}
	for name, end := range map[string]func(*cluster, *claim.Record){
		"resolve": swap(claim.ResolveComplete), "retry": swap(claim.ResolveRetry), "forget": swap(claim.Forget),
		"late completion": late(claim.Complete, completion()), "late release": late(claim.Release, nil),
		"recovery": func(c *cluster, r *claim.Record) {
			req := request(r.Key.EventID, holdPolicy)
			req.Attempt, req.Lease, req.Recover = claim.AttemptID{2}, time.Minute, r.Fence
			found, _ := c.store.Get(c.t.Context(), []claim.Key{r.Key})
			if err := checkApplied(c.store.Replace(c.t.Context(), []claim.Swap{claim.NewSwap(claim.TakeOver, &found[0].Record, &req)})); err != nil {
				c.t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inCluster(t, func(c *cluster) {
				n := c.startTracker(faults{})
				c.startMonitor(n.Tracker)
				lost := c.expireLeases(1, 2)
				c.wait(oneRound)
				c.wantFinding(registry.FindingOpen, 2)
				end(c, &lost[0])
				c.wait(oneRound)
				c.wantFinding(registry.FindingOpen, 1)
				end(c, &lost[1])
				c.wait(oneRound)
				c.wantFinding(registry.FindingResolved, 0)
				c.wantInDoubtCount(0, n)
			})
		})
	}
}

func TestFindingClosesWhenItsRecordsArePurged(t *testing.T) {
	t.Parallel()
	inCluster(t, func(c *cluster) {
		c.expireLeases(1, 2)
		c.startTracker(faults{})
		if _, err := c.store.Purge(t.Context(), storage.TenantStep{Tenant: 1, Limit: storage.TenantStepMax}); err != nil {
			t.Fatal(err)
		}
		c.wait(oneRound)
		c.wantFinding(registry.FindingResolved, 0)
	})
}

func TestFindingThatWasClosedWhileClaimsWaitReopens(t *testing.T) {
	t.Parallel()
	inCluster(t, func(c *cluster) {
		c.expireLeases(1, 2)
		c.startTracker(faults{})
		f := c.wantFinding(registry.FindingOpen, 2)
		f.State = registry.FindingResolved
		c.saveFinding(t, f)
		c.wait(oneRound)
		c.wantFinding(registry.FindingOpen, 2)
	})
}

func TestAssigneeLastsUntilTheFindingCloses(t *testing.T) {
	t.Parallel()
	inCluster(t, func(c *cluster) {
		first := c.expireLeases(1, 1)
		c.startTracker(faults{})
		f := c.wantFinding(registry.FindingOpen, 1)
		f.State, f.Assignee = registry.FindingAssigned, "kim"
		c.saveFinding(t, f)
		second := c.expireLeases(1, 1)
		c.wait(oneRound)
		if f = c.wantFinding(registry.FindingAssigned, 2); f.Assignee != "kim" {
			t.Errorf("a new count left the assignee %q", f.Assignee)
		}

		c.swap(claim.ResolveRetry, &first[0])
		c.swap(claim.ResolveRetry, &second[0])
		c.expireLeases(1, 1)
		c.wait(oneRound)
		if f = c.wantFinding(registry.FindingOpen, 1); f.Assignee != "" {
			t.Errorf("the reopened finding is assigned to %q", f.Assignee)
		}
	})
}

// A stored finding can count claims that no longer wait, and have fields that are no longer written.
func TestStoredFindingWithAWrongCountIsCorrected(t *testing.T) {
	t.Parallel()
	inCluster(t, func(c *cluster) {
		c.expireLeases(1, 2)
		c.startTracker(faults{})
		f := c.wantFinding(registry.FindingOpen, 2)
		f.Details = []byte(`{"count":3,"oldest_us":1,"newest_us":2}`)
		c.saveFinding(t, f)
		c.wait(oneRound)
		c.wantFinding(registry.FindingOpen, 2)
	})
}

// With 1,000 tenants, a regular count comes only every few minutes, so the monitor's report must
// trigger one. lag is how far the store's counts are behind.
func TestNewClaimInDoubtGetsAFindingSoonAmongManyTenants(t *testing.T) {
	t.Parallel()
	for _, lag := range []time.Duration{0, 5 * time.Second} {
		inCluster(t, func(c *cluster) {
			c.addManyTenants()
			counter, other := c.startTracker(faults{lag: lag}), c.startTracker(faults{lag: lag})
			c.startMonitor(other.Tracker)
			c.expireLeases(2, 1)
			c.wait(2*time.Second + lag)
			if f := c.wantFinding(registry.FindingOpen, 1); f.Tenant != 2 || f.Consumer != "pay" {
				t.Errorf("finding = %+v, want tenant 2 and consumer pay", f)
			}
			c.wait(oneRound)
			c.wantInDoubtCount(1, counter, other)
		})
	}
}

func TestStaleCountDoesNotCloseTheFindingOfANewClaim(t *testing.T) {
	t.Parallel()
	inCluster(t, func(c *cluster) {
		first := c.expireLeases(1, 1)
		counter, other := c.startTracker(faults{}), c.startTracker(faults{})
		c.startMonitor(other.Tracker)
		c.claimUnderHold(1, 1)
		c.wait(lease - 7*time.Second)

		// The counter stalls between its count of zero and its write, until the next claim is reported.
		var zeros atomic.Int64
		counter.set(faults{afterTally: func(step storage.TenantStep) {
			if step.Tenant == 1 && zeros.Add(1) == 2 {
				time.Sleep(8 * time.Second)
			}
		}})
		c.swap(claim.ResolveRetry, &first[0])
		writes := counter.callCounts().writes
		for range 60 {
			c.wait(time.Second / 2)
			c.wantFinding(registry.FindingOpen, 1)
		}
		if counter.callCounts().writes == writes {
			t.Error("the stale write was never tried")
		}
	})
}

func TestUnchangedClaimsCauseNoWrites(t *testing.T) {
	t.Parallel()
	inCluster(t, func(c *cluster) {
		n := c.startTracker(faults{})
		c.startMonitor(n.Tracker)
		c.expireLeases(1, 37)
		c.wait(time.Hour)
		if made := n.callCounts(); made.writes != 1 || made.audits != 0 {
			t.Errorf("got %+v, want one write without an audit entry", made)
		}
	})
}

func TestTenantOutsideTheRegistryCountsWithoutAFinding(t *testing.T) {
	t.Parallel()
	inCluster(t, func(c *cluster) {
		c.tenants = []claim.TenantID{77, 1}
		c.expireLeases(77, 2)
		c.expireLeases(1, 1)
		c.expireLeases(2, 5) // not in the tracker's list, as during a deletion
		// Tenant 77 is counted, but only tenant 1 gets a finding.
		c.wantInDoubtCount(3, c.startTracker(faults{}))
		c.wantFinding(registry.FindingOpen, 1)
	})
}

func TestEveryOneOfManyConsumersGetsItsFinding(t *testing.T) {
	t.Parallel()
	inCluster(t, func(c *cluster) {
		reqs := make([]claim.Request, 450)
		for i := range reqs {
			reqs[i] = request("e", holdPolicy)
			reqs[i].Key.Consumer = fmt.Sprint("c", i)
		}
		c.claim(t, reqs...)
		c.wait(lease)
		c.startTracker(faults{})
		c.wait(oneRound)
		if n := len(c.findings(t, doubt.FindingKind)); n != len(reqs) {
			t.Errorf("%d findings, want 450", n)
		}
	})
}
