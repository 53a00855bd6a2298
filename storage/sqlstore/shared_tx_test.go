package sqlstore_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/internal/txgroup"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/bloom"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/sqlstore/mitm"
)

// seenKey is a Bloom filter that has seen one key.
type seenKey claim.Key

func (s seenKey) MaybeHas(k claim.Key) bool { return k == claim.Key(s) }
func (seenKey) Add(claim.Key)               {}

// sharedCalls are calls that a txgroup runs in one transaction. Their four items are a new claim, a
// duplicate that is only read, and completions of e0 and e1.
type sharedCalls struct {
	claims      []claim.Request
	completions []claim.Transition
}

func newSharedCalls(t *testing.T, s storage.Store) sharedCalls {
	t.Helper()
	reqs := twelveClaims(1)
	c := sharedCalls{claims: []claim.Request{reqs[3], reqs[2]}}
	for _, f := range mustFind(t, s.InsertOrGet, reqs[:3])[:2] {
		c.completions = append(c.completions, claim.Transition{Kind: claim.Complete, Key: f.Record.Key, Attempt: f.Record.AttemptID, Fence: f.Record.Fence, Completion: smallResult()})
	}
	return c
}

// run returns the results of the claims, and then those of the completions.
func (c sharedCalls) run(ctx context.Context, s storage.Store) ([]storage.Found, error) {
	filtered, err := bloom.New(bloom.Config{Store: s, Filter: seenKey(c.claims[1].Key)})
	if err != nil {
		return nil, err
	}
	leader := txgroup.New(time.Hour)
	follower := leader.Add()
	var claimed []storage.Found
	var claiming sync.WaitGroup
	claiming.Go(func() { claimed, err = filtered.InsertOrGet(txgroup.NewContext(ctx, leader), c.claims) })
	completed, failed := filtered.Transition(txgroup.NewContext(ctx, follower), c.completions)
	if failed != nil {
		completed = []storage.Found{{Err: failed}, {Err: failed}}
	}
	claiming.Wait()
	return append(claimed, completed...), err
}

// wantResults runs the calls. It expects the given error for each item, or else success.
func (c sharedCalls) wantResults(t *testing.T, s storage.Store, errs [4]error) {
	t.Helper()
	found, err := c.run(t.Context(), s)
	mustSucceed(t, err)
	for i, state := range []claim.State{claim.InProgress, claim.InProgress, claim.Completed, claim.Completed} {
		if f := found[i]; !errors.Is(f.Err, errs[i]) || f.Err == nil && f.Record.State != state {
			t.Errorf("item %d: got %v, %v; want %v, %v", i, f.Record.State, f.Err, state, errs[i])
		}
	}
}

// A large result needs a separate transaction. On CockroachDB the insert, the read and the
// completions each take their own trip.
func TestGroupedCallsShareOneRoundTripOnlyOnPostgres(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		dialect sqlstore.Dialect
		result  *claim.Completion
		trips   int
	}{{sqlstore.Postgres, smallResult(), 1}, {sqlstore.Postgres, largeResult(), 2}, {sqlstore.Cockroach, smallResult(), 3}} {
		// Under SERIALIZABLE, the concurrent calls can abort each other, and the retry adds a trip.
		l := newFaultFixture(t, c.dialect, func(cfg *sqlstore.Config) { cfg.Isolation = sqlstore.ReadCommitted })
		calls := newSharedCalls(t, l.direct)
		calls.completions[0].Completion = c.result
		l.proxy.Reset()
		calls.wantResults(t, l.proxied, [4]error{})
		if got := l.proxy.Trips(); got != c.trips {
			t.Errorf("%s: %d trips, want %d", c.dialect, got, c.trips)
		}
	}
}

// The faults hit every transaction that contains the completions. A single one is retried.
func TestFaultInSharedCompletionsDoesNotFailTheClaims(t *testing.T) {
	t.Parallel()
	unknown := [4]error{2: storage.ErrUnknown, 3: storage.ErrUnknown}
	for _, c := range []struct {
		fault mitm.Fault
		times int64
		want  [4]error // for the claim, the duplicate and the two completions
	}{
		{fault: mitm.Fault{Kind: mitm.DropAfter}, times: 1},
		{fault: mitm.Fault{Kind: mitm.RefuseAtSync, Code: "40001"}, times: 1},
		{mitm.Fault{Kind: mitm.RefuseAtSync, Code: "22000"}, 100, unknown},
	} {
		t.Run(fmt.Sprint(c.fault), func(t *testing.T) {
			d := newStatementFault(t, "complete", c.fault)
			calls := newSharedCalls(t, d.direct)
			d.faultsLeft.Store(c.times)
			calls.wantResults(t, d.proxied, c.want)
			stored := mustFind(t, d.direct.Get, []claim.Key{calls.claims[0].Key})[0].Record
			if d.faultsInjected.Load() == 0 || stored.State != claim.InProgress {
				t.Errorf("after %d faults the claim is %v, want a fault and a claim in progress", d.faultsInjected.Load(), stored.State)
			}
		})
	}
}

// The connection is cut while the transaction waits for a lock. The duplicate was only being read,
// so it gets ErrUnavailable, which promises that nothing was applied.
func TestUnconfirmedSharedCommitMakesOnlyItsWritesUnknown(t *testing.T) {
	t.Parallel()
	l := newFaultFixture(t, sqlstore.Postgres)
	url, err := l.proxy.URL(l.url)
	mustSucceed(t, err)
	s := openStore(t, url, l.clock, matrixGrace, func(c *sqlstore.Config) { c.Retries = 1 })
	calls, holder := newSharedCalls(t, l.direct), newSQLSession(t, l.url)
	holder.run("BEGIN", "SELECT FROM claim_records WHERE key = "+eventKey("e0")+" FOR UPDATE")
	var running sync.WaitGroup
	running.Go(func() {
		calls.wantResults(t, s, [4]error{storage.ErrUnknown, storage.ErrUnavailable, storage.ErrUnknown, storage.ErrUnknown})
	})
	watcher := newSQLSession(t, l.url)
	watcher.awaitBlockedBy(holder)
	l.proxy.Refusing(true)
	l.proxy.Cut()
	running.Wait()
	holder.run("ROLLBACK")
	watcher.run("BEGIN", "LOCK TABLE claim_records", "COMMIT") // waits for the abandoned transaction
}

func TestSharedTransactionFailsOnlyTheLockedKey(t *testing.T) {
	t.Parallel()
	url := cleanSchema(t)
	s := openStore(t, url, nil, time.Hour, shortLockTimeout)
	calls := newSharedCalls(t, s)
	newSQLSession(t, url).run("BEGIN", "SELECT FROM claim_records WHERE key = "+eventKey("e0")+" FOR UPDATE")
	for range 2 { // the second time, the store knows of the lock
		calls.wantResults(t, s, [4]error{2: storage.ErrBusy})
	}
}

// stepAndCompletion returns a save of a step for e0 and a completion of e1.
func stepAndCompletion(t *testing.T, s storage.Store) []claim.Transition {
	t.Helper()
	ts := newSharedCalls(t, s).completions
	ts[0].Kind, ts[0].Completion = claim.SaveSteps, nil
	ts[0].Steps = &claim.StepChange{Reports: []claim.StepReport{{Name: "charge", Status: claim.StepFinished}}}
	return ts
}

func TestStepsShareTheRoundTripOfCompletions(t *testing.T) {
	t.Parallel()
	l := newFaultFixture(t, sqlstore.Postgres)
	ts := stepAndCompletion(t, l.direct)
	l.proxy.Reset()
	found, err := l.proxied.Transition(txgroup.NewContext(t.Context(), txgroup.New(time.Hour)), ts)
	mustSucceed(t, err)
	if got := l.proxy.Trips(); got != 1 || !found[0].Applied || !found[1].Applied {
		t.Errorf("%d trips for %+v, want both applied in one", got, found)
	}
}

// Otherwise it could deadlock with a single statement, which locks its keys in their order.
func TestStepThatWaitsForALockHoldsNoOther(t *testing.T) {
	t.Parallel()
	url := cleanSchema(t)
	s := openStore(t, url, nil, time.Hour, nil)
	ts, holder := stepAndCompletion(t, s), newSQLSession(t, url)
	holder.run("BEGIN", "SELECT FROM claim_records WHERE key = "+eventKey("e0")+" FOR UPDATE")
	var running sync.WaitGroup
	running.Go(func() {
		found, err := s.Transition(txgroup.NewContext(t.Context(), txgroup.New(time.Hour)), ts)
		if err != nil || !found[0].Applied || !found[1].Applied {
			t.Errorf("got %+v, %v; want both applied", found, err)
		}
	})
	other := newSQLSession(t, url)
	other.awaitBlockedBy(holder)
	// It gives up before the store would.
	other.run(fmt.Sprintf("SET lock_timeout = %d", testTimeout.Milliseconds()/2), "SELECT FROM claim_records WHERE key = "+eventKey("e1")+" FOR UPDATE")
	holder.run("COMMIT")
	running.Wait()
}

// A transaction that held row locks while its insert waited could deadlock with another server's.
func TestSharedTransactionInsertsBeforeItLocks(t *testing.T) {
	t.Parallel()
	url := cleanSchema(t)
	s := openStore(t, url, nil, time.Hour, nil)
	calls := newSharedCalls(t, s)
	mustFind(t, s.InsertOrGet, calls.claims[:1])
	w := startBlockedBatch(t, url, calls.claims[0].Key, func(ctx context.Context) ([]storage.Found, error) { return calls.run(ctx, s) })
	// While the insert waits, no row may be locked yet (NOWAIT), and the duplicate e2 not yet read.
	w.holder.run("SELECT FROM claim_records FOR UPDATE NOWAIT", "UPDATE claim_records SET version = 7 WHERE key = "+eventKey("e2"))
	if got := w.unblock()[1].Record.Version; got != 7 {
		t.Errorf("read version %d, want 7, which was written during the wait", got)
	}
}
