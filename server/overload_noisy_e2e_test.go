package server_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// noisyResult counts the responses to a noisy tenant.
type noisyResult struct {
	mu                            sync.Mutex
	served, overQuota, incomplete int   // incomplete: a quota error without its field or retry delay
	otherErr                      error // any error other than QUOTA_EXCEEDED
}

// startNoisyTenant sends claims at a rate. The returned function stops and awaits them.
func (w *httpFixture) startNoisyTenant(c warifuv1connect.ClaimServiceClient, perSecond int) (n *noisyResult, end func()) {
	n = &noisyResult{}
	ctx, cancel := context.WithCancel(w.t.Context())
	var calls sync.WaitGroup
	calls.Go(func() {
		for ctx.Err() == nil {
			calls.Go(func() { n.call(w, c) })
			time.Sleep(time.Second / time.Duration(perSecond))
		}
	})
	return n, func() {
		cancel()
		calls.Wait()
	}
}

func (n *noisyResult) call(w *httpFixture, c warifuv1connect.ClaimServiceClient) {
	_, err := c.Claim(w.t.Context(), claimRequest(uuid.New().String(), uuid.New().String()))
	n.mu.Lock()
	defer n.mu.Unlock()
	if err == nil {
		n.served++
		return
	}
	switch i := errorInfo(w.t, err); {
	case i.GetReason() != warifuv1.Reason_REASON_QUOTA_EXCEEDED:
		n.otherErr = err
	case i.GetRetryAfter().AsDuration() <= 0 || !i.GetNotApplied() || i.GetField() == "" || retryInfo(w.t, err).AsDuration() <= 0:
		n.incomplete++
	default:
		n.overQuota++
	}
}

// withQuota limits the tenant "other" to a number of items per second.
func withQuota(t *testing.T, items int64) option {
	t.Helper()
	return func(c *server.Config) {
		start := time.Now()
		var err error
		c.Quotas, err = quota.New(quota.Config{Monotonic: func() time.Duration { return time.Since(start) }})
		if err != nil {
			t.Fatal(err)
		}
		other, ok := c.Directory.Table().Tenant("other")
		if !ok {
			t.Fatal("there is no other tenant")
		}
		other.Limits = registry.Limits{ItemsPerSecond: items} // safe, because the server has not started
	}
}

// The noisy tenant is served within its quota. Beyond it, each error names the quota
// and has a retry delay.
func TestNoisyTenantDoesNotSlowOthers(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: simulates thousands of calls by two tenants")
	}
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		// The other tenant sends enough to keep group commits running. With an idle store,
		// even a quiet neighbor would add latency.
		const quotaRate, othersRate, length = 100, 250, 2 * time.Second
		w := newHTTPFixture(t, &slowStore{batch: 4 * time.Millisecond, key: 20 * time.Microsecond, parallel: true}, withQuota(t, quotaRate))
		others, noisy := w.dial("shop", false), w.dial("other", true)
		alone := w.runLoad(others, othersRate, length)
		for _, tt := range []struct {
			name    string
			rate    int
			refused bool
		}{{"within its quota", quotaRate * 9 / 10, false}, {"ten times its quota", 10 * quotaRate, true}} {
			n, end := w.startNoisyTenant(noisy, tt.rate)
			beside := w.runLoad(others, othersRate, length)
			end()
			t.Logf("%s: others' p50 %v, alone %v; noisy calls: %d served, %d over quota", tt.name, beside.p50(), alone.p50(), n.served, n.overQuota)
			beside.wantCleanShedding(t, tt.name)
			if beside.shed > 0 || beside.p50() > alone.p50()*6/5 {
				t.Errorf("%s: %d of the others' calls were shed and p50 = %v, want none and at most 1.2 times %v", tt.name, beside.shed, beside.p50(), alone.p50())
			}
			if n.otherErr != nil || n.incomplete > 0 || (n.overQuota > 0) != tt.refused || n.served < quotaRate {
				t.Errorf("%s: noisy tenant got %+v, want at least its quota served and complete quota errors = %v", tt.name, n, tt.refused)
			}
			if servedMax := quotaRate*int(length/time.Second+1) + claim.BatchItemsMax; n.served > servedMax { // the burst is at least one batch
				t.Errorf("%s: %d calls were served, want at most %d", tt.name, n.served, servedMax)
			}
		}
	})
}
