package quota

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// grant claims an event of tenant 1 in the store and notes the decision on the given server.
func (w *cluster) grant(server *replica, event string, retention time.Duration) claim.Record {
	w.t.Helper()
	r := claimRequest(event)
	r.Key.Tenant, r.Policy.Retention, r.Policy.Window = 1, retention, time.Second
	found, err := w.records.InsertOrGet(w.t.Context(), []claim.Request{r})
	if err != nil {
		w.t.Fatal(err)
	}
	step := claim.Decide(&found[0].Record, &r, found[0].Now)
	server.quotas.NoteClaim(1, &r, &step.Answer)
	return found[0].Record
}

// complete completes a grant through a server.
func (w *cluster) complete(server *replica, rec claim.Record) {
	w.t.Helper()
	tr := claim.Transition{
		Kind: claim.Complete, Key: rec.Key, Attempt: rec.AttemptID, Fence: rec.Fence,
		Completion: &claim.Completion{Outcome: claim.Succeeded, Body: []byte("result")},
	}
	found, err := w.records.Transition(w.t.Context(), []claim.Transition{tr})
	if err != nil || !found[0].Applied {
		w.t.Fatalf("Transition = %+v, %v, want it applied", found, err)
	}
	reply := tr.Applied(&found[0].Record, found[0].Now)
	server.quotas.NoteTransition(1, &tr, &reply)
}

// usage returns the server's count of tenant 1's usage.
func (r *replica) usage() Usage { return r.quotas.Usage(1, &Limits{}) }

// atQuota reports whether one more claim of tenant 1 could exceed the limits.
func (r *replica) atQuota(l Limits) bool {
	s := r.quotas.Standing(1, &l, 1)
	return s.Tight()
}

// An audit recounts a tenant's usage from the store. Here every third step fails.
func TestAuditFinishesDespiteIntermittentStoreErrors(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 1)
		w.insertRecords(1, "mail", 4500)
		calls := 0
		w.mu.auditStepHook = func(claim.TenantID) (err error) {
			w.withLock(func() {
				if calls++; calls%3 == 0 {
					err = storage.ErrUnavailable
				}
			})
			return err
		}
		a := w.startReplica("a")
		time.Sleep(IntervalDefault)
		if u := a.usage(); u.Keys != 4500 || u.Report == nil || a.Stats().Failures == 0 {
			t.Errorf("usage = %+v, stats = %+v; want a finished audit of 4500 keys and some failures", u, a.Stats())
		}
	})
}

// This needs neither a sweep nor an audit.
func TestExpiredKeysStopCountingAgainstTheQuota(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 1)
		a := w.startReplica("a")
		time.Sleep(10 * time.Second)
		for i := range 3 {
			w.complete(a, w.grant(a, fmt.Sprint(i), time.Minute))
		}
		time.Sleep(time.Minute - time.Millisecond)
		if !a.atQuota(Limits{Keys: 3}) || !a.atQuota(Limits{Bytes: 600}) {
			t.Errorf("before the expiry: usage = %+v, want 3 keys and at least 600 bytes", a.usage())
		}
		time.Sleep(time.Millisecond)
		for _, when := range []string{"at the expiry", "after an audit"} {
			if u := a.usage(); a.atQuota(Limits{Keys: 3, Bytes: 600}) || u.Counts != (Counts{}) {
				t.Errorf("%s: usage = %+v, want zero", when, u)
			}
			time.Sleep(2 * IntervalDefault)
		}
	})
}

func TestLeasesCompletedOnAnotherServerFreeTheQuota(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 1)
		a, b := w.startReplica("a"), w.startReplica("b")
		time.Sleep(10 * time.Second)
		first, second := w.grant(a, "1", time.Hour), w.grant(a, "2", time.Hour)
		if !a.atQuota(Limits{LiveLeases: 2}) {
			t.Errorf("usage = %+v, want 2 live leases", a.usage())
		}
		w.complete(b, first)
		w.complete(b, second)
		time.Sleep(2 * time.Second)
		if u := a.usage(); a.atQuota(Limits{LiveLeases: 2}) || u.Live != 0 {
			t.Errorf("after completion on another server: usage = %+v, want no live leases", u)
		}
	})
}

func TestServersShareCountersWithoutAnAudit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 1)
		a, b := w.startReplica("a"), w.startReplica("b")
		time.Sleep(10 * time.Second)
		w.complete(b, w.grant(a, "1", time.Hour))
		w.grant(b, "2", time.Hour)
		time.Sleep(syncPeriod)
		for _, r := range []*replica{a, b} {
			if err := r.quotas.Refresh(t.Context(), 1); err != nil {
				t.Fatal(err)
			}
			u, want := r.usage(), w.countInStore()
			if u.Counts != want || len(u.Report.Consumers) != 1 || u.Report.Consumers[0] != (Consumer{"mail", want}) {
				t.Errorf("usage = %+v, report = %+v; want %+v, all under consumer mail", u, u.Report, want)
			}
		}
		// Idle servers write nothing.
		w.withLock(func() { w.mu.registryWrites = 0 })
		time.Sleep(IntervalDefault / 2)
		w.withLock(func() {
			if w.mu.registryWrites != 0 || w.mu.recordsAudited != 0 {
				t.Errorf("%d registry writes and %d records audited while idle, want none", w.mu.registryWrites, w.mu.recordsAudited)
			}
		})
		// A server saves its counters when it stops.
		w.grant(a, "3", time.Hour)
		a.stop()
		c := w.startReplica("c")
		synctest.Wait()
		if u := c.usage(); u.Keys != 3 {
			t.Errorf("after a restart: usage = %+v, want 3 keys", u)
		}
	})
}

// countInStore counts the unexpired records of tenant 1 in the store.
func (w *cluster) countInStore() (c Counts) {
	w.t.Helper()
	for step := (storage.TenantStep{Tenant: 1, Limit: storage.TenantStepMax}); ; {
		tallied, err := w.records.Tally(w.t.Context(), step)
		if err != nil {
			w.t.Fatal(err)
		}
		for _, r := range tallied.Records {
			if r.ExpiresAt > tallied.Now {
				c = c.plus(Counts(r.Counts))
			}
		}
		if step.Cursor = tallied.Cursor; step.Cursor == nil {
			return c
		}
	}
}

// Three servers grant claims during audits, while the registry rejects some writes
// and loses the replies to others.
func TestEachRecordCountsOnceDespiteRegistryFaults(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 1)
		w.insertRecords(1, "bulk", 2500)
		faults, rng := rand.New(rand.NewPCG(seed, 1)), rand.New(rand.NewPCG(seed, 2))
		w.mu.registryWriteHook = func(registry.Change) (before, after error) {
			w.withLock(func() {
				switch faults.IntN(6) {
				case 0:
					before = storage.ErrUnavailable
				case 1:
					after = storage.ErrUnknown
				}
			})
			return before, after
		}
		var servers []*replica
		for _, owner := range []string{"a", "b", "c"} {
			servers = append(servers, w.startWithConfig(CensusConfig{Tenants: w.tenants, Owner: owner, Registry: w, Store: w, Interval: 10 * time.Second}))
		}
		for i := range 400 {
			time.Sleep(time.Duration(1+rng.IntN(1000)) * time.Millisecond)
			w.grant(servers[rng.IntN(3)], fmt.Sprint(rng.Uint64(), i), time.Hour)
		}
		// A further audit would hide a wrong count.
		w.withLock(func() {
			w.mu.registryWriteHook, w.mu.auditStepHook = nil, func(claim.TenantID) error { return storage.ErrUnavailable }
		})
		time.Sleep(3 * syncPeriod)
		audits := int64(0)
		for _, s := range servers {
			if err := s.quotas.Refresh(t.Context(), 1); err != nil {
				t.Fatal(err)
			}
			if got, want := s.usage(), w.countInStore(); got.Keys != want.Keys || got.Bytes != want.Bytes || got.Live != want.Live {
				t.Errorf("usage = %+v, want the store's %+v", got.Counts, want)
			}
			audits += s.Stats().Tenants
		}
		if audits == 0 {
			t.Error("no audit has finished")
		}
	})
}

// Every claim has its own consumer and lease, and the counters are never flushed.
// Changes are the unflushed key counts. A cohort is a group of leases that expire at about the same time.
func TestUnflushedCountersStayExactInBoundedMemory(t *testing.T) {
	t.Parallel()
	q, clock := newTestQuotas(t)
	const n = 5 * changesMax
	for i := range n {
		r := claimRequest("e")
		r.Key.Consumer = fmt.Sprint("c", i)
		clock.now += 10 * time.Millisecond
		q.NoteClaim(testTenant, &r, granted(time.Duration(1+i)*time.Hour))
	}
	e := q.entry(testTenant)
	changes, cohorts := len(e.mu.counters.pending.changes), len(e.mu.unfinished.cohorts)
	if u := q.Usage(testTenant, &Limits{}); u.Keys != n || u.Live != n || changes > changesMax || cohorts > cohortsMax {
		t.Errorf("usage = %+v in %d changes and %d cohorts, want %d keys and leases in at most %d and %d", u.Counts, changes, cohorts, n, changesMax, cohortsMax)
	}
}

// endlessStore always has another page. It counts the records that audits and scans
// of unfinished claims ask for.
type endlessStore struct{ audited, unfinished atomic.Int64 }

func (s *endlessStore) Tally(_ context.Context, step storage.TenantStep) (storage.Tallied, error) {
	rows := &s.audited
	if step.Unfinished {
		rows = &s.unfinished
	}
	rows.Add(int64(step.Limit))
	return storage.Tallied{Now: claim.FromTime(time.Now()), Cursor: []byte("more")}, nil
}

// A routine audit reads 1000 records every 2 s, which is 30,000 a minute for all servers together.
func TestIdleAuditReadRateIsBoundedOnAHugeStore(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, store := newCluster(t, 2), &endlessStore{}
		first := w.startReplica("first")
		time.Sleep(LookDefault)
		first.stop()
		for _, owner := range []string{"a", "b"} {
			w.startWithConfig(CensusConfig{Tenants: w.tenants, Owner: owner, Registry: w, Store: store})
		}
		time.Sleep(IntervalDefault)
		store.audited.Store(0)
		store.unfinished.Store(0)
		time.Sleep(10 * time.Minute)
		if audited, unfinished := store.audited.Load()/10, store.unfinished.Load(); audited < 25_000 || audited > 30_100 || unfinished != 0 {
			t.Errorf("%d records audited a minute and %d unfinished ones read, want 25,000-30,100 and 0", audited, unfinished)
		}
	})
}

// The scan of unfinished claims never reaches the end of this store, so its count is incomplete.
func TestTruncatedLeaseScanKeepsThisServersOwnGrants(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 1)
		a := w.startWithConfig(CensusConfig{Tenants: w.tenants, Owner: "a", Registry: w, Store: &endlessStore{}})
		w.grant(a, "1", time.Hour)
		if err := a.quotas.Refresh(t.Context(), 1); err != nil || a.usage().Live != 1 {
			t.Errorf("usage = %+v (error %v), want 1 live lease", a.usage(), err)
		}
	})
}
