package doubt_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/pebble"
	"github.com/warifu/warifu/storage/storagetest"
)

// A claim is in doubt when its lease expires under the HOLD policy, and expireLeases(tenant, n)
// creates n of them. One server's Tracker counts them with Store.Tally and saves the count. The others
// read it. With faults{damaged: n}, counting fails for tenant n.

func TestOneServerCountsClaimsInDoubtAndAllReportIt(t *testing.T) {
	t.Parallel()
	inCluster(t, func(c *cluster) {
		c.expireLeases(1, storage.TenantStepMax+1)
		c.expireLeases(2, 7)
		a, b := c.startTracker(faults{}), c.startTracker(faults{})
		c.claimUnderHold(1, 5) // live leases do not count
		c.wait(oneRound)

		c.wantInDoubtCount(storage.TenantStepMax+8, a, b)
		for _, n := range []*node{a, b} {
			if got := n.Waiting(); got.Oldest != lease+oneRound || got.CountAge > oneRound {
				t.Errorf("Waiting = %+v, want the oldest claim's exact age and a count from the last round", got)
			}
		}
		if made := b.callCounts(); made != (calls{}) {
			t.Errorf("the second server made the calls %+v, want none", made)
		}
	})
}

func TestRestartedServerReportsTheSavedCountBeforeItCanCount(t *testing.T) {
	t.Parallel()
	inCluster(t, func(c *cluster) {
		c.expireLeases(1, 37)
		c.startTracker(faults{}).stop()
		c.wait(time.Hour)

		restarted := c.startTracker(faults{damaged: 1})
		c.wait(oneRound)
		c.wantInDoubtCount(37, restarted)
		if got := restarted.Waiting(); got.Oldest != time.Hour+oneRound || got.CountAge != time.Hour+oneRound {
			t.Errorf("Waiting = %+v, want the claim and the count both an hour and a round old", got)
		}
	})
}

func TestCountIsUnknownRatherThanZeroBeforeTheFirst(t *testing.T) {
	t.Parallel()
	for name, f := range map[string]faults{"the store is down": {down: true}, "a tenant fails": {damaged: 1}} {
		inCluster(t, func(c *cluster) {
			c.expireLeases(1, 1)
			n := c.startTracker(f)
			c.wait(time.Hour)
			if got := n.Waiting(); got.Known || got.CountAge != time.Hour {
				t.Errorf("%s: Waiting = %+v, want an unknown count that is an hour old", name, got)
			}
			n.set(faults{})
			c.wait(oneRound)
			c.wantInDoubtCount(1, n)
		})
	}
}

func TestCountStaysAndAgesDuringAnOutage(t *testing.T) {
	t.Parallel()
	inCluster(t, func(c *cluster) {
		c.expireLeases(1, 37)
		a, b := c.startTracker(faults{}), c.startTracker(faults{})
		a.set(faults{down: true})
		b.set(faults{down: true})
		c.wait(time.Hour)
		c.wantInDoubtCount(37, a, b)
		if got := b.Waiting(); got.Oldest != time.Hour || got.CountAge != time.Hour {
			t.Errorf("Waiting = %+v, want the claim and the count both an hour old", got)
		}
	})
}

func TestAnotherServerCountsAfterTheFirstIsLost(t *testing.T) {
	t.Parallel()
	inCluster(t, func(c *cluster) {
		lost := c.expireLeases(1, 2)
		a, b := c.startTracker(faults{}), c.startTracker(faults{})
		a.set(faults{down: true})
		c.swap(claim.ResolveRetry, &lost[0])
		for range 20 {
			if got := b.Waiting(); !got.Known || got.Claims == 0 {
				t.Fatalf("Waiting during the takeover = %+v, want a known, non-zero count", got)
			}
			c.wait(time.Second)
		}
		c.wantInDoubtCount(1, b)

		a.set(faults{})
		c.wait(oneRound)
		c.wantInDoubtCount(1, a, b)
	})
}

func TestFailuresHideNoOtherTenantsClaims(t *testing.T) {
	t.Parallel()
	inCluster(t, func(c *cluster) {
		c.expireLeases(1, 3)
		n := c.startTracker(faults{})
		n.set(faults{damaged: 1, findingsDown: true})
		c.expireLeases(2, 4)
		c.wait(oneRound)
		c.wantInDoubtCount(7, n)
		if age := n.Waiting().CountAge; age != lease+oneRound {
			t.Errorf("count age = %v, want that of the failing tenant's last count", age)
		}
	})
}

// Tenants without claims in doubt are counted at 5 per second, so 1,000 tenants take 200 s.
func TestQuietTenantsAreCountedAtABoundedRate(t *testing.T) {
	t.Parallel()
	inCluster(t, func(c *cluster) {
		c.addManyTenants()
		n := c.startTracker(faults{})
		c.expireLeases(2, 1) // no monitor runs, so nothing announces it
		c.wait(200*time.Second - lease)
		c.wantInDoubtCount(1, n)

		before := n.callCounts().tallies
		c.wait(10 * time.Minute)
		if perSecond := float64(n.callCounts().tallies-before) / 600; perSecond > 5.5 {
			t.Errorf("%.1f store calls per second, want at most 5.5", perSecond)
		}
	})
}

func TestSlowCountsTakeAtMostTwoPercentOfTheTime(t *testing.T) {
	t.Parallel()
	inCluster(t, func(c *cluster) {
		const each = 200 * time.Millisecond
		n := c.startTracker(faults{afterTally: func(storage.TenantStep) { time.Sleep(each) }})
		c.wait(time.Hour)
		if share := float64(n.callCounts().tallies) * each.Seconds() / 3600; share > 0.02 {
			t.Errorf("counting took %.1f%% of the time, want at most 2%%", 100*share)
		}
	})
}

// stepCounter counts a store's Tally calls. Each covers a bounded number of records.
type stepCounter struct {
	storage.Store
	steps int
}

func (s *stepCounter) Tally(ctx context.Context, step storage.TenantStep) (storage.Tallied, error) {
	s.steps++
	step.Limit = 10
	return s.Store.Tally(ctx, step)
}

func TestCountReadsNoCompletedClaims(t *testing.T) {
	t.Parallel()
	stepsBeside := func(completed int) (steps int) {
		clock := storagetest.NewClock(storagetest.Start)
		s, err := pebble.Open(pebble.Config{Dir: "store", FS: vfs.NewMem(), Clock: clock.Now})
		if err != nil {
			t.Fatal(err)
		}
		withRunningStore(t, s, func(s *pebble.Store) {
			w := newFixtureOn(t, clock, s, s.Registry())
			reqs := []claim.Request{request("z", holdPolicy)}
			for i := range completed {
				r := request(fmt.Sprint("done-", i), holdPolicy)
				r.Record = completion()
				reqs = append(reqs, r)
			}
			w.claim(t, reqs...)
			clock.Advance(lease)

			store := &stepCounter{Store: s}
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			tracker := doubt.NewTracker(doubt.TrackerConfig{
				Store: store, Registry: w.registry, Owner: "a", Clock: clock.Now, Tenants: func() []claim.TenantID { return []claim.TenantID{1} },
				Pause: func(context.Context, time.Duration) error { cancel(); return nil },
			})
			if err := tracker.Run(ctx); err != nil || tracker.Waiting().Claims != 1 {
				t.Errorf("Waiting = %+v, error %v; want 1 claim", tracker.Waiting(), err)
			}
			steps = store.steps
		})
		return steps
	}
	if none, many := stepsBeside(0), stepsBeside(2000); many != none {
		t.Errorf("%d steps with completed claims and %d without, want the same", many, none)
	}
}
