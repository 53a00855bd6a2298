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

// In each case, a completion arrives while a batch of claims is in flight.
func TestCompletionsShareWithSmallClaims(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		calls, items int           // of that batch
		takes        time.Duration // its duration
		more         bool          // another claim is queued behind it
		waits        time.Duration
		shared       bool
	}{
		"small calls":    {crowdCalls, 1, ms, true, ms, true},
		"no more claims": {crowdCalls, 1, ms, false, ms, false},
		"stalled claims": {crowdCalls, 1, time.Second, false, holdMax, false},
		"few calls":      {crowdCalls - 1, 1, ms, true, 0, false},
		"large calls":    {crowdCalls, smallCallItems + 1, ms, true, 0, false},
		"large batch":    {sharedItemsMax + 1, 1, ms, true, 0, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := setup(t, paced, func(c *Config) { c.ShareTransactions = true })
			req, gate := request("first", 1), r.gate()
			first := r.async(t.Context(), req)
			synctest.Wait()
			for call := range c.calls {
				var reqs []claim.Request
				for item := range c.items {
					reqs = append(reqs, request(fmt.Sprint(call, item), 1))
				}
				r.async(t.Context(), reqs...)
			}
			synctest.Wait()
			r.store.onCall(func(context.Context, string) error { time.Sleep(c.takes); return nil })
			close(gate)
			synctest.Wait()

			var shared atomic.Bool
			r.store.onCall(func(ctx context.Context, method string) error {
				_, err := txgroup.FromContext(ctx).Join(method, func(all []any) error { shared.Store(len(all) == 2); return nil })
				return err
			})
			if c.more {
				more := r.async(t.Context(), request("more", 1))
				synctest.Wait()
				defer func() {
					if err := (<-more)[0].Err; err != nil {
						t.Errorf("%s: the queued claim failed: %v", name, err)
					}
				}()
			}
			start := time.Now()
			got := r.Transition(storage.AllowInline(t.Context()), []claim.Transition{transition(claim.Complete, req, (<-first)[0].Fence)})
			if waited := time.Since(start); got[0].Err != nil || waited != c.waits || shared.Load() != c.shared {
				t.Errorf("%s: waited %v, shared %v, error %v", name, waited, shared.Load(), got[0].Err)
			}
		})
	}
}
