package server_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// countedTallies counts the calls to Tally, which counts a tenant's claims in the store, and can fail them.
type countedTallies struct {
	storage.Store
	calls atomic.Int64
	down  atomic.Bool
}

func (s *countedTallies) Tally(ctx context.Context, step storage.TenantStep) (storage.Tallied, error) {
	s.calls.Add(1)
	if s.down.Load() {
		return storage.Tallied{}, storage.ErrUnavailable
	}
	return s.Store.Tally(ctx, step)
}

// countOnDemand lets the server count unfinished claims, but not in the background.
func (r *trafficFixture) countOnDemand() *countedTallies {
	store := &countedTallies{Store: r.store}
	orPanic(quota.NewCensus(quota.CensusConfig{
		Quotas: r.cfg.Quotas, Registry: r.registryStore, Store: store, Owner: "test", Tenants: func() []quota.Tenant { return nil },
	}))
	return store
}

func (r *testServer) inDoubtCount(key string) int64 {
	client := warifuv1connect.NewOverviewServiceClient(r.connectClient(key))
	return orPanic(client.GetOverview(r.t.Context(), &warifuv1.GetOverviewRequest{})).GetStanding().GetInDoubt()
}

// A claim is in doubt once its lease has expired without a completion. The overview caches their
// number, which must not outlast a resolution elsewhere.
func TestOverviewDropsAClaimResolvedOnAnotherServer(t *testing.T) {
	t.Parallel()
	for _, key := range []string{"acme", "narrow", "platform"} {
		t.Run(key, func(t *testing.T) {
			withTraffic(t, func(r *trafficFixture) {
				t := r.t
				r.createAcme("pay-out")
				r.countOnDemand()
				r.takeLease("pay-out", "a")
				r.takeLease("pay-out", "b")
				r.clock.Advance(time.Minute)
				// GetUsage fills the cache.
				orPanic(r.tenantAdmin("platform").GetUsage(t.Context(), &warifuv1.GetUsageRequest{Tenant: "acme"}))
				r.cfg.Quotas = nil
				other, _ := r.startAnotherServer()
				for i, event := range []string{"a", "b"} {
					if got := r.inDoubtCount(key); got != int64(2-i) {
						t.Errorf("before %s is resolved: %d in doubt, want %d", event, got, 2-i)
					}
					orPanic(other.adminClient("narrow").ResolveClaims(t.Context(), &warifuv1.ResolveClaimsRequest{
						Consumer: "pay-out", EventIdPrefix: event, States: []warifuv1.State{warifuv1.State_STATE_IN_DOUBT},
						Action: warifuv1.BulkAction_BULK_ACTION_RETRY, Reason: "r",
					}))
				}
				if got := r.inDoubtCount(key); got != 0 {
					t.Errorf("after both are resolved: %d in doubt, want 0", got)
				}
			}, withQuotas(t, quota.Limits{}))
		})
	}
}

// One overview recounts at most 50 tenants, and only those with claims in doubt. If
// the store fails, it reports the cached counts.
func TestOverviewRecountsFewTenantsAndSurvivesAnOutage(t *testing.T) {
	withTraffic(t, func(r *trafficFixture) {
		t := r.t
		var ids []claim.TenantID
		for i := range 60 {
			ids = append(ids, claim.TenantID(r.createTenant(fmt.Sprint("t", i), nil).GetId()))
		}
		store := r.countOnDemand()
		store.down.Store(true)
		if got := r.inDoubtCount("platform"); got != 0 || store.calls.Load() != 0 {
			t.Errorf("without claims in doubt: count %d after %d store calls, want 0 and 0", got, store.calls.Load())
		}
		for _, id := range ids {
			r.cfg.Quotas.Note(id, quota.Delta{InDoubt: 1})
		}
		if got := r.inDoubtCount("platform"); got != 60 || store.calls.Load() != 50 {
			t.Errorf("during an outage: count %d after %d store calls, want 60 and 50", got, store.calls.Load())
		}
	}, withQuotas(t, quota.Limits{}))
}
