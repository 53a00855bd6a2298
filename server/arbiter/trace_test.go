package arbiter

import (
	"context"
	"iter"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

type batchKey struct{}

// The hook gets the callers' contexts. The store call runs in the context that the hook
// returns, and the arbiter then calls the hook's end function.
func TestTraceHookWrapsEachBatch(t *testing.T) {
	t.Parallel()
	type tracedBatch struct {
		action string
		calls  []context.Context
		items  int
		ended  bool
	}
	var mu sync.Mutex
	var batches []*tracedBatch
	r := newFixture(t, func(c *Config) {
		c.Trace = func(ctx context.Context, action string, calls iter.Seq[context.Context], items int) (context.Context, func()) {
			b := &tracedBatch{action: action, items: items}
			for call := range calls {
				b.calls = append(b.calls, call)
			}
			mu.Lock()
			defer mu.Unlock()
			batches = append(batches, b)
			return context.WithValue(ctx, batchKey{}, b), func() {
				mu.Lock()
				defer mu.Unlock()
				b.ended = true
			}
		}
	})
	storeCallBatch := make(chan *tracedBatch, 8)
	r.store.onCall(func(ctx context.Context, _ string) error {
		if _, has := ctx.Deadline(); !has {
			t.Error("the store call's context has no deadline")
		}
		b, _ := ctx.Value(batchKey{}).(*tracedBatch)
		storeCallBatch <- b
		return nil
	})
	ctx := context.WithValue(t.Context(), batchKey{}, "caller")
	reqs := []claim.Request{{Key: claim.Key{Tenant: 1, Consumer: "c", EventID: "a"}}, {Key: claim.Key{Tenant: 1, Consumer: "c", EventID: "b"}}}
	for i := range reqs {
		reqs[i].Attempt, reqs[i].InsertBefore, reqs[i].Lease = claim.AttemptID{1}, claim.Never, time.Minute
		reqs[i].Policy = claim.Policy{Window: time.Hour, Retention: time.Hour, HoldMax: time.Hour}
	}
	r.Claim(ctx, reqs)
	r.stop() // the end function may run after Claim returns
	if len(batches) != 1 || batches[0] != <-storeCallBatch {
		t.Fatalf("%d traced batches, want 1 whose context the store call used", len(batches))
	}
	if b := batches[0]; b.action != "claim" || b.items != 2 || len(b.calls) != 1 || b.calls[0] != ctx || !b.ended {
		t.Errorf("traced batch = %+v, want an ended claim batch of 2 items with the caller's context", b)
	}
}
