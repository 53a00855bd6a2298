package server_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/storage"
)

// tenantMetrics scrapes /v1/metrics with a named key.
func (r *testServer) tenantMetrics(key, query string) (status int, body string) {
	req := httptest.NewRequestWithContext(r.t.Context(), http.MethodGet, "/v1/metrics"+query, nil)
	req.Header.Set("Authorization", "Bearer "+r.keys[key])
	req.Header.Set("X-Request-Id", "r")
	w := httptest.NewRecorder()
	r.server.Handler().ServeHTTP(w, req)
	return w.Code, w.Body.String()
}

// wantSamples checks lines of a scrape. They omit the prefix "warifu_" and the tenant's label.
func (r *testServer) wantSamples(key string, samples ...string) (body string) {
	r.t.Helper()
	status, body := r.tenantMetrics(key, "")
	for _, sample := range samples {
		if line := "\nwarifu_" + strings.Replace(sample, "{", `{tenant="acme",`, 1) + "\n"; !strings.Contains(body, line) {
			r.t.Errorf("status %d without the line %s in\n%.2000s", status, sample, body)
		}
	}
	return body
}

func withQuotas(t *testing.T, defaults quota.Limits) option {
	t.Helper()
	quotas, err := quota.New(quota.Config{Monotonic: func() time.Duration { return 0 }})
	if err != nil {
		t.Fatal(err)
	}
	return func(c *server.Config) { c.Quotas, c.QuotaDefaults = quotas, defaults }
}

// createAcme creates the tenant "acme" with a key of that name, and the key "narrow" for consumers that
// start with "pay-". It declares the consumers with the policy HOLD, under which a claim whose lease
// expires is in doubt until an operator resolves it.
func (in *installation) createAcme(consumers ...string) {
	in.t.Helper()
	in.createTenant("acme", map[string][]string{"acme": {"claim", "read"}})
	in.prefixKey("narrow", "acme", "pay-")
	for _, name := range consumers {
		_, err := in.tenantAdmin("platform").PutConsumer(in.t.Context(), &warifuv1.PutConsumerRequest{
			Tenant: "acme", Name: name, Change: changeAtVersion(0), Policy: &warifuv1.ConsumerPolicy{OnLeaseLoss: warifuv1.OnLeaseLoss_ON_LEASE_LOSS_HOLD},
		})
		if err != nil {
			in.t.Fatal(err)
		}
	}
}

func (in *installation) prefixKey(name, tenant, prefix string) {
	in.t.Helper()
	key, err := in.tenantAdmin("platform").CreateKey(in.t.Context(), &warifuv1.CreateKeyRequest{
		Tenant: tenant, Scopes: []string{"claim", "read", "resolve"}, ConsumerPrefix: prefix, Change: changeAtVersion(0),
	})
	if err != nil {
		in.t.Fatal(err)
	}
	in.keys[name] = key.GetSecret()
}

// takeLease takes a lease of ten seconds for the tenant "acme".
func (r *testServer) takeLease(consumer, event string) {
	r.t.Helper()
	r.mustDecide("acme", &warifuv1.ClaimRequest{Consumer: consumer, EventId: event, Lease: durationpb.New(10 * time.Second)}, warifuv1.Decision_DECISION_GRANTED)
}

func TestTenantCountersCoverAllServersAndNeverFall(t *testing.T) {
	withTraffic(t, func(r *trafficFixture) {
		r.createAcme("idle")
		second, stop := r.startAnotherServer()
		r.sendClaims("acme", "mail", "a", "b")
		awaitTrafficFlush()
		r.wantSamples("acme", `consumer_claims_total{consumer="mail",decision="granted"} 2`,
			`consumer_claims_total{consumer="mail",decision="duplicate"} 0`, `consumer_claims_total{consumer="idle",decision="granted"} 0`)

		second.sendClaims("acme", "mail", "b", "c")
		stop()
		restarted, _ := r.startAnotherServer()
		for _, s := range []*testServer{restarted, r.testServer} { // the clock is stopped, so a cache would not have expired
			s.wantSamples("acme", `consumer_claims_total{consumer="mail",decision="granted"} 3`, `consumer_claims_total{consumer="mail",decision="duplicate"} 1`)
		}
	})
}

// The oldest claim in doubt is on the second page of the list. Results are cached for 10 s.
func TestTenantGaugesReportClaimsInDoubtAndQuotaUsage(t *testing.T) {
	withTraffic(t, func(r *trafficFixture) {
		r.createAcme("pay-out", "ship")
		r.takeLease("pay-out", "z-oldest")
		r.clock.Advance(time.Minute)
		for i := range storage.ListLimitMax {
			r.takeLease("pay-out", fmt.Sprint(i))
		}
		r.clock.Advance(time.Minute)
		r.takeLease("ship", "live")
		// 1 + 500 leases have expired, the oldest 120 s - 10 s ago. The live lease is the 502nd record.
		body := r.wantSamples("acme",
			`consumer_in_doubt{consumer="pay-out"} 501`, `consumer_in_doubt_oldest_seconds{consumer="pay-out"} 110`,
			`consumer_in_doubt{consumer="ship"} 0`, `consumer_in_doubt_oldest_seconds{consumer="ship"} 0`, `consumer_live_leases{consumer="ship"} 1`,
			`tenant_quota_used{quota="in_doubt"} 501`, `tenant_quota_used{quota="keys"} 502`, `tenant_quota_limit{quota="keys"} 1000`)
		if strings.Contains(body, `quota_limit{tenant="acme",quota="bytes"}`) {
			r.t.Error("an unlimited quota has a limit")
		}

		r.injectFaults(failEveryCall(storage.ErrUnavailable))
		r.wantSamples("acme", `consumer_in_doubt{consumer="pay-out"} 501`) // from the cache
		r.clock.Advance(10 * time.Second)
		if status, body := r.tenantMetrics("acme", ""); status != http.StatusServiceUnavailable {
			r.t.Errorf("during an outage: status %d, want 503: %s", status, body)
		}
		r.injectFaults(nil)
		r.wantSamples("acme", `consumer_in_doubt{consumer="ship"} 1`)
	}, withQuotas(t, quota.Limits{Keys: 1000}))
}

// Consumers beyond the first 250, and undeclared ones, share the empty label.
func TestTenantMetricsAreBounded(t *testing.T) {
	withTraffic(t, func(r *trafficFixture) {
		var declared []string
		for i := range 300 {
			declared = append(declared, fmt.Sprint("c", i))
		}
		r.createAcme(declared...)
		for _, name := range declared {
			r.takeLease(name, "e")
			r.sendClaims("acme", "undeclared-"+name, "e")
		}
		awaitTrafficFlush()
		r.clock.Advance(time.Minute)
		// The empty label has 50 of the 300 declared consumers, and the 300 undeclared ones.
		body := r.wantSamples("acme", `consumer_in_doubt{consumer=""} 50`, `consumer_claims_total{consumer="",decision="granted"} 350`)
		if n := strings.Count(body, "\nwarifu_"); n >= 4800 {
			r.t.Errorf("%d series, want fewer than 4800", n)
		}
		if _, body := r.tenantMetrics("narrow", ""); body != "" {
			r.t.Errorf("a key without consumers got\n%.2000s\nwant nothing", body)
		}
	})
}

func TestTenantMetricsNeedTheReadScopeAndCountAgainstTheQuota(t *testing.T) {
	withTraffic(t, func(r *trafficFixture) {
		r.createAcme()
		for _, c := range []struct {
			key, query string
			want       int
		}{
			{"none", "", http.StatusUnauthorized}, {"revoked", "", http.StatusUnauthorized}, {"claim only", "", http.StatusForbidden},
			{"platform", "", http.StatusBadRequest}, {"platform", "?tenant=acme", http.StatusOK}, {"read only", "", http.StatusOK},
			// The tenant acme uses up the burst of its request quota.
			{"acme", "", http.StatusOK}, {"acme", "", http.StatusOK}, {"acme", "", http.StatusTooManyRequests},
		} {
			if status, body := r.tenantMetrics(c.key, c.query); status != c.want {
				r.t.Errorf("%s%s: %d %.200s, want %d", c.key, c.query, status, body, c.want)
			}
		}
	}, withQuotas(t, quota.Limits{Requests: 1}))
}

func TestPrefixKeySeesOnlyItsOwnTotals(t *testing.T) {
	withTraffic(t, func(r *trafficFixture) {
		t := r.t
		r.createAcme("pay-out", "secret")
		r.takeLease("pay-out", "a")
		r.takeLease("secret", "a")
		r.sendClaims("acme", "secret-undeclared", "a")
		r.clock.Advance(time.Minute)
		r.sendClaims("acme", "secret-undeclared", "a")
		r.takeLease("secret", "b")
		awaitTrafficFlush()

		overview, err := warifuv1connect.NewOverviewServiceClient(r.connectClient("narrow")).GetOverview(t.Context(), &warifuv1.GetOverviewRequest{})
		if s := overview.GetStanding(); err != nil || s.GetInDoubt() != 1 || s.GetLiveLeases() != 0 || s.GetRetainedKeys() > 1 {
			t.Errorf("usage = %v, %v, want only pay-out's one claim in doubt", s, err)
		}
		if d := overview.GetDecisions(); len(d) != 1 || !slices.Equal(slices.DeleteFunc(d[0].GetCounts(), func(n int64) bool { return n == 0 }), []int64{1}) {
			t.Errorf("decisions = %v, want only pay-out's one grant", d)
		}
		if body := r.wantSamples("narrow", `consumer_in_doubt{consumer="pay-out"} 1`); strings.Contains(body, "secret") || strings.Contains(body, "warifu_tenant_") {
			t.Errorf("the metrics reveal other consumers or tenant totals:\n%s", body)
		}
		for key, want := range map[string]uint64{"acme": 1, "narrow": 0} {
			if got := r.planRetention(key, &warifuv1.PlanRetentionRequest{Consumer: "pay-undeclared"}).GetRedeliveries().GetTotal(); got != want {
				t.Errorf("%s sees %d redeliveries of undeclared consumers, want %d", key, got, want)
			}
		}
		// The tenant has its 4 records. Only the unrestricted key may learn that number.
		for key, wantTotal := range map[string]bool{"acme": true, "narrow": false} {
			_, err := r.client(key).Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: "pay-out", EventId: "b", AttemptId: uuid.New().String()})
			if mustFailWith(t, err, warifuv1.Reason_REASON_QUOTA_EXCEEDED); strings.Contains(err.Error(), "4") != wantTotal {
				t.Errorf("%s: error = %v, want the tenant's total in it = %v", key, err, wantTotal)
			}
		}
	}, withQuotas(t, quota.Limits{Keys: 4}))
}
