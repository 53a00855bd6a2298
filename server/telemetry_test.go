package server_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/observe"
)

// The spans nest in this order: client, RPC, batch, store call.
func TestTraceReachesTheStore(t *testing.T) {
	t.Parallel()
	spans := tracetest.NewInMemoryExporter()
	r := newTestServer(t, func(c *server.Config) {
		c.Tracer = sdktrace.NewTracerProvider(sdktrace.WithSyncer(spans))
		measured, err := observe.New(observe.Config{Store: c.Store, Registry: c.Registry, Clock: c.Clock, Tracer: c.Tracer})
		if err != nil {
			t.Fatal(err)
		}
		c.Store = measured
	})
	const parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	req := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/warifu.v1.ClaimService/Claim", strings.NewReader(`{"consumer":"orders","eventId":"e"}`))
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Authorization", "Bearer "+r.keys["shop"])
	req.Header.Set("Traceparent", parent)
	w := httptest.NewRecorder()
	r.server.Handler().ServeHTTP(w, req)
	if w.Code != http.StatusOK {
		t.Fatalf("status %d, want 200: %s", w.Code, w.Body)
	}
	wantParent := parent[36:52]
	for _, name := range []string{"warifu.v1.ClaimService/Claim", "arbiter claim", "store insert_or_get"} {
		var got tracetest.SpanStub
		poll.Eventually(t, "the span "+name, func() bool { // the batch's span can end after the response
			all := spans.GetSpans()
			i := slices.IndexFunc(all, func(s tracetest.SpanStub) bool { return s.Name == name })
			if i >= 0 {
				got = all[i]
			}
			return i >= 0
		})
		if got.Parent.SpanID().String() != wantParent || got.SpanContext.TraceID().String() != parent[3:35] {
			t.Errorf("%s is under %s of trace %s, want %s", name, got.Parent.SpanID(), got.SpanContext.TraceID(), wantParent)
		}
		wantParent = got.SpanContext.SpanID().String()
	}
	if !strings.Contains(r.log.String(), `"trace_id":"`+parent[3:35]+`"`) {
		t.Error("the log does not name the trace")
	}
}

// An operator who has the key can find an event's log lines.
func TestLogsIdentifyEventsByAKeyedHash(t *testing.T) {
	t.Parallel()
	key := []byte("sixteen bytes or")
	r := newTestServer(t, func(c *server.Config) { c.EventHashKey = key })
	r.mustGrant(claimRequest("order-1", attemptA))
	if want := `"event":"` + interceptor.EventHash(key, "order-1") + `"`; !strings.Contains(r.log.String(), want) {
		t.Errorf("the log lacks %s:\n%s", want, r.log)
	}
	other := newTestServer(t)
	other.mustGrant(claimRequest("order-1", attemptA))
	if strings.Contains(other.log.String(), interceptor.EventHash(key, "order-1")) || strings.Contains(other.log.String(), interceptor.EventHash(nil, "order-1")) {
		t.Error("a server without a configured key logs a predictable hash")
	}
	_, err := server.New(server.Config{Store: r.store, Directory: r.dir, Clock: r.clock.Now, EventHashKey: key[:15]})
	if err == nil || !strings.Contains(err.Error(), "EventHashKey") {
		t.Errorf("New with a 15-byte key = %v, want an error about EventHashKey", err)
	}
}

// Batch items and failed claims count too. The consumer "held" has the policy hold, "anything" is
// undeclared, and "open" fails open. The three invalid claims count under "unknown".
func TestClaimMetricIsLabeledByConsumerKindAndDecision(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	c := r.client("shop")
	item := func(consumer, event string) *warifuv1.ClaimRequest {
		return &warifuv1.ClaimRequest{Consumer: consumer, EventId: event, AttemptId: attemptA}
	}
	if _, err := c.BatchClaim(t.Context(), &warifuv1.BatchClaimRequest{Items: []*warifuv1.ClaimRequest{
		item("orders", "1"), item("held", "2"), item("anything", "3"), item("orders", "4"), item("", "5"), item("held", ""),
	}}); err != nil {
		t.Fatal(err)
	}
	_, err := c.Claim(t.Context(), item("orders", ""))
	mustFailWith(t, err, warifuv1.Reason_REASON_INVALID_FIELD)
	r.injectFaults(failEveryCall(storage.ErrUnavailable))
	if _, err := c.BatchClaim(t.Context(), &warifuv1.BatchClaimRequest{Items: []*warifuv1.ClaimRequest{item("held", "6"), item("anything", "7"), item("open", "8")}}); err != nil {
		t.Fatal(err)
	}
	_, err = c.Claim(t.Context(), item("held", "9"))
	mustFailWith(t, err, warifuv1.Reason_REASON_STORE_UNAVAILABLE)
	for labels, want := range map[string]float64{
		`consumer="declared",decision="granted",on_lease_loss="regrant"`:     2,
		`consumer="declared",decision="granted",on_lease_loss="hold"`:        1,
		`consumer="undeclared",decision="granted",on_lease_loss="regrant"`:   1,
		`consumer="unknown",decision="failed",on_lease_loss="unknown"`:       3,
		`consumer="declared",decision="failed",on_lease_loss="hold"`:         2,
		`consumer="undeclared",decision="failed",on_lease_loss="regrant"`:    1,
		`consumer="declared",decision="unprotected",on_lease_loss="regrant"`: 1,
	} {
		if got := metricValue(t, r, "warifu_claims_total{"+labels+"}"); got != want {
			t.Errorf("%s = %v, want %v", labels, got, want)
		}
	}
	for series, want := range map[string]float64{
		"warifu_unprotected_runs_total": 1, "warifu_journal_entries": 1, "warifu_journal_up": 1,
		"warifu_journal_oldest_timestamp_seconds": float64(r.clock.Now().Unix()), `warifu_journal_refused_total{cause="full"}`: 0,
	} {
		if got := metricValue(t, r, series); got != want {
			t.Errorf("%s = %v, want %v", series, got, want)
		}
	}
}

func TestEachQuotaRejectionIsCountedOnceUnderItsQuota(t *testing.T) {
	t.Parallel()
	var clock func() time.Time
	in := newInstallation(t, func(c *server.Config) {
		clock = c.Clock
		start := clock()
		var err error
		if c.Quotas, err = quota.New(quota.Config{Monotonic: func() time.Duration { return clock().Sub(start) }}); err != nil {
			t.Fatal(err)
		}
		c.QuotaDefaults = quota.Limits{Items: 1, Keys: 1_000}
	})
	ctx := t.Context()
	in.createTenant("acme", map[string][]string{"acme": {"claim", "read"}})
	items := make([]*warifuv1.ClaimRequest, 500)
	for i := range items {
		items[i] = claimRequest(fmt.Sprint(i), attemptA)
	}
	refused := 0
	for range 2 { // the burst, and then more than it
		res, err := in.client("acme").BatchClaim(ctx, &warifuv1.BatchClaimRequest{Items: items})
		if err != nil {
			t.Fatal(err)
		}
		for _, item := range res.GetResults() {
			if item.GetError().GetInfo().GetReason() == warifuv1.Reason_REASON_QUOTA_EXCEEDED {
				refused++
			}
		}
	}
	if refused == 0 {
		t.Fatal("no item was refused")
	}
	for range 3 { // each adds one rejection
		_, err := in.client("acme").Claim(ctx, claimRequest("more", attemptA))
		mustFailWith(t, err, warifuv1.Reason_REASON_QUOTA_EXCEEDED)
	}
	_, err := in.client("acme").Lookup(ctx, &warifuv1.LookupRequest{Consumer: "orders", EventId: "1"})
	mustFailWith(t, err, warifuv1.Reason_REASON_QUOTA_EXCEEDED)
	if got := metricValue(t, in.testServer, `warifu_quota_refused_total{quota="items"}`); got != float64(refused+4) { // the three claims and the lookup
		t.Errorf("%v refusals are counted, want %d", got, refused+4)
	}
	if got := metricValue(t, in.testServer, `warifu_quota_refused_total{quota="keys"}`); got != 0 {
		t.Errorf("%v rejections under the keys quota, want 0", got)
	}
}

// The warifu_directory metrics describe the tenant and key cache.
func TestPlatformMetricsCountTenantsWithoutNamingThem(t *testing.T) {
	t.Parallel()
	var synced *tenant.Syncer
	in := newInstallation(t, func(c *server.Config) {
		rows := c.Platform.Registry
		var err error
		if synced, err = tenant.NewSyncer(tenant.SyncConfig{Registry: rows, Directory: c.Directory, Clock: c.Clock}); err != nil {
			t.Fatal(err)
		}
	})
	in.createTenant("acme", nil)
	if _, err := in.platformAdmin("platform").SuspendTenant(t.Context(), &warifuv1.SuspendTenantRequest{Name: "acme", Change: changeAtVersion(1)}); err != nil {
		t.Fatal(err)
	}
	for range interceptor.FailuresPerMinute + 5 {
		in.post("", "Claim", "{}")
	}
	in.mustGrant(claimRequest("e", attemptA))
	for series, want := range map[string]float64{
		`warifu_tenants{state="active"}`: 3, `warifu_tenants{state="suspended"}`: 1, `warifu_tenants{state="deleting"}`: 0,
		"warifu_auth_throttled_total": 5, `warifu_rpc_admitted_total{class="claim"}`: 1, `warifu_rpc_admitted_total{class="finish"}`: 0,
		`warifu_rpc_queued{class="read"}`: 0, "warifu_rpc_slots_used": 0,
	} {
		if got := metricValue(t, in.testServer, series); got != want {
			t.Errorf("%s = %v, want %v", series, got, want)
		}
	}
	if strings.Contains(scrape(t, in.testServer), "warifu_directory_") {
		t.Error("a server without a syncer exports warifu_directory metrics")
	}
	own := prometheus.NewPedanticRegistry()
	s, err := server.New(server.Config{Store: in.store, Directory: in.dir, Clock: in.clock.Now, Registry: own, Synced: synced})
	if err != nil {
		t.Fatal(err)
	}
	in.clock.Advance(time.Minute)
	withSyncer := &testServer{t: t, server: s, registry: own}
	if age := metricValue(t, withSyncer, "warifu_directory_age_seconds"); age != 60 {
		t.Errorf("cache age = %v s, want 60", age)
	}
	if text := scrape(t, withSyncer); strings.Contains(text, "acme") || strings.Contains(text, "shop") {
		t.Error("the metrics contain a tenant's name")
	}
}
