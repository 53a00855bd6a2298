package quota

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/storage"
)

// unfinishedCounter counts the store calls for unfinished claims.
type unfinishedCounter struct {
	Tallier
	calls atomic.Int64
}

func (c *unfinishedCounter) Tally(ctx context.Context, step storage.TenantStep) (storage.Tallied, error) {
	if step.Unfinished {
		c.calls.Add(1)
	}
	return c.Tallier.Tally(ctx, step)
}

// The console polls all 30 tenants every second. Only tenant 7 gets a claim, on another
// server, so only its unfinished claims need a new count from the store.
func TestSurveyCountsOnlyTenantsThatChanged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 30)
		store := &unfinishedCounter{Tallier: w}
		console, busy := w.startWithConfig(CensusConfig{Tenants: w.tenants, Owner: "console", Registry: w, Store: store}), w.startReplica("busy")
		poll := func() {
			for range 70 {
				for _, tenant := range w.tenants() {
					console.quotas.Survey(tenant.ID, &Limits{})
				}
				time.Sleep(time.Second)
			}
		}
		poll()
		store.calls.Store(0)

		w.insertRecords(7, "orders", 1)
		r := claimRequest("orders0")
		busy.quotas.NoteClaim(7, &r, granted(r.Lease))
		poll()
		if u := console.quotas.Survey(7, &Limits{}); u.Keys != 1 || u.Live != 1 || store.calls.Load() > 3 {
			t.Errorf("usage = %+v after %d store counts, want 1 key and 1 lease after at most 3", u.Counts, store.calls.Load())
		}
	})
}
