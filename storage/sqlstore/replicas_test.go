package sqlstore_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/storagetest"
)

// Several servers share a database, and each has a Bloom filter that misses the others' writes.
// One caller is granted each key. After its completion, every caller gets a duplicate.
func TestServersWithSeparateFiltersGrantEachKeyOnce(t *testing.T) {
	t.Parallel()
	for _, isolation := range []sqlstore.Isolation{sqlstore.ReadCommitted, sqlstore.Serializable} {
		t.Run(string(isolation), func(t *testing.T) {
			t.Parallel()
			url := cleanSchema(t)
			change := func(c *sqlstore.Config) { c.Isolation = isolation }
			var all []storage.Store
			for _, filter := range []func(storagetest.T, storage.Store) storage.Store{withRotatingFilter, withRotatingFilter, withLaggingFilter, withRandomFilter} {
				all = append(all, filter(t, openStore(t, url, nil, time.Hour, change)))
			}
			for round := range 5 {
				wantOneGrantThenDuplicates(t, all, round)
			}
		})
	}
}

// replicasKeys is prime, so that any stride visits all keys.
const replicasKeys = 61

func wantOneGrantThenDuplicates(t *testing.T, all []storage.Store, round int) {
	t.Helper()
	ids := make([]claim.Key, replicasKeys)
	for i := range ids {
		ids[i] = claim.Key{Tenant: 5, Consumer: "replicas", EventID: fmt.Sprintf("%d-%d", round, i)}
	}
	// Each caller sends the keys in a different order.
	answers := callConcurrently(t, all, func(caller int, s storage.Store) ([]claim.Answer, error) {
		reqs := make([]claim.Request, len(ids))
		for i := range ids {
			reqs[i] = matrixRequest(ids[(i*(2*caller+1)+caller)%len(ids)], byte(caller+1))
		}
		return storagetest.Claim(t.Context(), s, reqs)
	})
	granted := map[claim.Key]claim.Transition{}
	for caller, as := range answers {
		for i, a := range as {
			k := ids[(i*(2*caller+1)+caller)%len(ids)]
			switch {
			case a.Decision == claim.Granted && granted[k].Fence != 0:
				t.Fatalf("%v is granted twice", k)
			case a.Decision == claim.Granted:
				granted[k] = claim.Transition{Kind: claim.Complete, Key: k, Attempt: attemptID(byte(caller + 1)), Fence: a.Fence, Completion: smallResult()}
			case a.Decision != claim.HeldByOther:
				t.Fatalf("%v: decision = %s, want granted or held by another attempt", k, a.Decision)
			}
		}
	}
	if len(granted) != len(ids) {
		t.Fatalf("%d of %d keys are granted", len(granted), len(ids))
	}
	var ts []claim.Transition
	for _, tr := range granted {
		ts = append(ts, tr)
	}
	if _, err := storagetest.Move(t.Context(), all[round%len(all)], ts); err != nil {
		t.Fatal(err)
	}
	for caller, as := range callConcurrently(t, all, func(caller int, s storage.Store) ([]claim.Answer, error) {
		reqs := make([]claim.Request, len(ids))
		for i := range ids {
			reqs[i] = matrixRequest(ids[i], byte(caller+100))
		}
		return storagetest.Claim(t.Context(), s, reqs)
	}) {
		for i, a := range as {
			if a.Decision != claim.Duplicate || !a.Completion.Same(smallResult()) {
				t.Fatalf("caller %d got %s for the completed %v, want a duplicate with its result", caller, a.Decision, ids[i])
			}
		}
	}
}

// callConcurrently runs two callers per store at once.
func callConcurrently(t *testing.T, all []storage.Store, call func(caller int, s storage.Store) ([]claim.Answer, error)) [][]claim.Answer {
	t.Helper()
	out := make([][]claim.Answer, 2*len(all))
	errs := make([]error, len(out))
	var wg sync.WaitGroup
	for caller := range out {
		wg.Go(func() { out[caller], errs[caller] = call(caller, all[caller%len(all)]) })
	}
	wg.Wait()
	for caller, err := range errs {
		if err != nil {
			t.Fatalf("caller %d: %v", caller, err)
		}
	}
	return out
}
