package arbiter

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/internal/txgroup"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// In each case, a completion arrives while a batch of claims is in flight. If that batch is a
// small one of many small calls, the completion waits to share the next batch's transaction.
// "Many" is at least crowdCalls, a small call has at most smallCallItems items, and a small
// batch at most sharedItemsMax. The completion waits no longer than holdMax.
func TestCompletionSharesATransactionOnlyWithManySmallClaims(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		calls, items  int // calls in that batch, and items per call
		batchDuration time.Duration
		more          bool // whether another claim is queued behind it
		wantWait      time.Duration
		wantShared    bool
	}{
		"small calls":    {crowdCalls, 1, ms, true, ms, true},
		"no more claims": {crowdCalls, 1, ms, false, ms, false},
		"stalled claims": {crowdCalls, 1, time.Second, false, holdMax, false},
		"few calls":      {crowdCalls - 1, 1, ms, true, 0, false},
		"large calls":    {crowdCalls, smallCallItems + 1, ms, true, 0, false},
		"large batch":    {sharedItemsMax + 1, 1, ms, true, 0, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, withPacing, func(c *Config) { c.ShareTransactions = true })
			// Block the store, so that the row's calls queue up and form one batch.
			req, gate := claimRequest("first", 1), r.blockStore()
			first := r.claimAsync(t.Context(), req)
			synctest.Wait()
			for call := range c.calls {
				var reqs []claim.Request
				for item := range c.items {
					reqs = append(reqs, claimRequest(fmt.Sprint(call, item), 1))
				}
				r.claimAsync(t.Context(), reqs...)
			}
			synctest.Wait()
			r.store.onCall(func(context.Context, string) error { time.Sleep(c.batchDuration); return nil })
			close(gate)
			synctest.Wait()

			// That batch is now in flight. Later store calls record whether two of them share a transaction.
			var shared atomic.Bool
			r.store.onCall(func(ctx context.Context, method string) error {
				_, err := txgroup.FromContext(ctx).Join(method, func(all []any) error { shared.Store(len(all) == 2); return nil })
				return err
			})
			if c.more {
				more := r.claimAsync(t.Context(), claimRequest("more", 1))
				synctest.Wait()
				defer func() {
					if err := (<-more)[0].Err; err != nil {
						t.Errorf("%s: the queued claim failed: %v", name, err)
					}
				}()
			}
			start := time.Now()
			got := r.Transition(storage.AllowInline(t.Context()), []claim.Transition{newTransition(claim.Complete, req, (<-first)[0].Fence)})
			if waited := time.Since(start); got[0].Err != nil || waited != c.wantWait || shared.Load() != c.wantShared {
				t.Errorf("%s: waited %v, shared %v, error %v; want %v, %v, nil", name, waited, shared.Load(), got[0].Err, c.wantWait, c.wantShared)
			}
		})
	}
}
