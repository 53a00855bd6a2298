package doubt_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// A Tracker counts the claims in doubt (those that lost their lease and wait for an operator). It keeps
// that count in one finding, or problem report, for each consumer.

// oneRound is enough virtual time for a count and for every server to read it.
const oneRound = 11 * time.Second

// cluster is a fixture in which servers run side by side, in virtual time.
type cluster struct {
	*fixture
	t       *testing.T
	tenants []claim.TenantID
}

func inCluster(t *testing.T, test func(*cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := newFixtureOn(t, nil, storagetest.NewModel(time.Now, 10*time.Minute), storagetest.NewRegistryModel(time.Now))
		test(&cluster{fixture: w, t: t, tenants: []claim.TenantID{1, 2}})
	})
}

// node is one server's Tracker, and its connection to the store.
type node struct {
	*doubt.Tracker
	registry.Registry
	c    *cluster
	stop func()

	mu     sync.Mutex
	faults faults
	calls  calls
}

type faults struct {
	down         bool           // every call fails
	damaged      claim.TenantID // counting this tenant fails
	findingsDown bool           // reads of findings fail
	lag          time.Duration  // counts omit the claims that have been in doubt for less than this
	afterTally   func(storage.TenantStep)
}

type calls struct{ tallies, writes, audits int }

func (n *node) set(f faults) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.faults = f
}

// recordCall applies count to the call counters, if it is set, and returns the faults and the counters.
func (n *node) recordCall(count func(*calls)) (faults, calls) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if count != nil {
		count(&n.calls)
	}
	return n.faults, n.calls
}

func (n *node) callCounts() calls {
	_, made := n.recordCall(nil)
	return made
}

func (n *node) Tally(ctx context.Context, step storage.TenantStep) (storage.Tallied, error) {
	f, _ := n.recordCall(func(c *calls) { c.tallies++ })
	switch {
	case f.down:
		return storage.Tallied{}, storage.ErrUnavailable
	case f.damaged == step.Tenant:
		return storage.Tallied{}, storage.ErrDamaged
	}
	tallied, err := n.c.store.Tally(ctx, step)
	tallied.Lag = f.lag
	for name, since := range tallied.InDoubtSince {
		if since > tallied.Now.Add(-f.lag) {
			delete(tallied.Counts, name)
		}
	}
	if f.afterTally != nil {
		f.afterTally(step)
	}
	return tallied, err
}

func (n *node) Leases(ctx context.Context) (registry.Leases, error) {
	if f, _ := n.recordCall(nil); f.down {
		return registry.Leases{}, storage.ErrUnavailable
	}
	return n.Registry.Leases(ctx)
}

func (n *node) Findings(ctx context.Context, q registry.FindingQuery) (registry.FindingPage, error) {
	if f, _ := n.recordCall(nil); f.down || f.findingsDown {
		return registry.FindingPage{}, storage.ErrUnavailable
	}
	return n.Registry.Findings(ctx, q)
}

func (n *node) Apply(ctx context.Context, change registry.Change) (registry.Applied, error) {
	n.recordCall(func(c *calls) { c.writes, c.audits = c.writes+1, c.audits+len(change.Audit) })
	return n.Registry.Apply(ctx, change)
}

// background runs a job until the test ends or the result is called.
func (c *cluster) background(run func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := run(ctx); err != nil {
			c.t.Error(err)
		}
	})
	stop = func() { cancel(); running.Wait() }
	c.t.Cleanup(stop)
	synctest.Wait()
	return stop
}

func (c *cluster) startTracker(f faults) *node {
	n := &node{Registry: c.registry.Registry, c: c, faults: f}
	n.Tracker = doubt.NewTracker(doubt.TrackerConfig{
		Store: n, Registry: n, Owner: registry.NewID().String(), Clock: time.Now, Pause: backoff.Sleep,
		Tenants: func() []claim.TenantID { return c.tenants },
	})
	n.stop = c.background(n.Run)
	return n
}

func (c *cluster) startMonitor(tracker *doubt.Tracker) {
	m, err := doubt.New(doubt.Config{
		Store: c.store, Registry: c.registry.Registry, Owner: "monitor", Clock: time.Now, Pause: backoff.Sleep, Tracker: tracker,
		Hash: func(string) string { return "" }, TenantName: func(claim.TenantID) string { return "" },
	})
	if err != nil {
		c.t.Fatal(err)
	}
	c.background(m.Run)
}

// addManyTenants makes quiet tenants wait minutes for their next count.
func (c *cluster) addManyTenants() {
	for id := range claim.TenantID(998) {
		c.tenants = append(c.tenants, id+3)
	}
}

// expireLeases claims n events under HOLD and lets their leases expire, which puts them in doubt.
func (c *cluster) expireLeases(tenant claim.TenantID, n int) []claim.Record {
	c.t.Helper()
	held := c.claimUnderHold(tenant, n)
	c.wait(lease)
	return held
}

func (c *cluster) claimUnderHold(tenant claim.TenantID, n int) []claim.Record {
	c.t.Helper()
	reqs := make([]claim.Request, n)
	for i := range reqs {
		reqs[i] = request(fmt.Sprint(time.Now().UnixNano(), "-", i), holdPolicy)
		reqs[i].Key.Tenant = tenant
	}
	return c.claim(c.t, reqs...)
}

func (c *cluster) wait(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// swap changes a claim as an operator or a recovering worker would.
func (c *cluster) swap(kind claim.SwapKind, r *claim.Record) {
	c.t.Helper()
	found, err := c.store.Get(c.t.Context(), []claim.Key{r.Key})
	if err != nil {
		c.t.Fatal(err)
	}
	sw := claim.NewSwap(kind, &found[0].Record, nil)
	sw.Result = completion()
	if found, err = c.store.Replace(c.t.Context(), []claim.Swap{sw}); err != nil || !found[0].Applied {
		c.t.Errorf("swap %d was not applied: %v", kind, err)
	}
}

func (c *cluster) wantFinding(state registry.FindingState, count int) registry.Finding {
	c.t.Helper()
	return c.wantOneFinding(c.t, doubt.FindingKind, state, count)
}

func (c *cluster) wantInDoubtCount(want int64, nodes ...*node) {
	c.t.Helper()
	for i, n := range nodes {
		if got := n.Waiting(); !got.Known || got.Claims != want {
			c.t.Errorf("server %d reports %+v, want %d claims", i, got, want)
		}
	}
}
