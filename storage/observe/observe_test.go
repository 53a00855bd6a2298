package observe_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/observe"
	"github.com/warifu/warifu/storage/storagetest"
)

// canary is an event ID that must never appear in spans or metrics.
const canary = "CANARY-4711"

// fixture is an instrumented in-memory store. Set fault to make its calls fail.
type fixture struct {
	*observe.Store
	t        *testing.T
	clock    *storagetest.Clock
	registry *prometheus.Registry
	spans    *tracetest.InMemoryExporter
	provider *sdktrace.TracerProvider
	fault    storagetest.Fault
}

func newFixture(t *testing.T, edit ...func(*observe.Config)) *fixture {
	t.Helper()
	r := &fixture{t: t, clock: storagetest.NewClock(storagetest.Start), registry: prometheus.NewPedanticRegistry(), spans: tracetest.NewInMemoryExporter()}
	r.provider = sdktrace.NewTracerProvider(sdktrace.WithSyncer(r.spans))
	faulty := storagetest.NewFaulty(storagetest.NewModel(r.clock.Now, claim.SweepGrace), func(context.Context, storagetest.Call) storagetest.Fault {
		return r.fault
	})
	cfg := observe.Config{Store: faulty, Registry: r.registry, Clock: r.clock.Now, Tracer: r.provider}
	for _, e := range edit {
		e(&cfg)
	}
	var err error
	if r.Store, err = observe.New(cfg); err != nil {
		t.Fatal(err)
	}
	return r
}

func request(event string, attempt byte) claim.Request {
	return claim.Request{
		Key: claim.Key{Tenant: 1, Consumer: "orders", EventID: event}, Attempt: claim.AttemptID{attempt}, InsertBefore: claim.Never,
		Lease: time.Minute, Policy: claim.Policy{Window: time.Hour, Retention: time.Hour, HoldMax: time.Hour},
	}
}

// scrape returns the metrics in the format that has exemplars.
func (r *fixture) scrape() string {
	req := httptest.NewRequestWithContext(r.t.Context(), http.MethodGet, "/metrics", nil)
	req.Header.Set("Accept", "application/openmetrics-text")
	w := httptest.NewRecorder()
	promhttp.HandlerFor(r.registry, promhttp.HandlerOpts{EnableOpenMetrics: true}).ServeHTTP(w, req)
	return w.Body.String()
}

// value scrapes the value of one series.
func (r *fixture) value(series string) float64 {
	r.t.Helper()
	for line := range strings.Lines(r.scrape()) {
		if rest, ok := strings.CutPrefix(line, series+" "); ok {
			v, err := strconv.ParseFloat(strings.TrimSpace(rest), 64)
			if err != nil {
				r.t.Fatal(err)
			}
			return v
		}
	}
	r.t.Fatalf("the metrics have no series %s", series)
	return 0
}

// wantMetric checks a metric's value. labels is "operation" or "operation outcome".
func (r *fixture) wantMetric(name, labels string, want float64) {
	r.t.Helper()
	operation, outcome, has := strings.Cut(labels, " ")
	series := name + `{operation="` + operation + `"}`
	if has {
		series = name + `{operation="` + operation + `",outcome="` + outcome + `"}`
	}
	if got := r.value(series); got != want {
		r.t.Errorf("%s = %v, want %v", series, got, want)
	}
}

func TestRequestedAndAppliedItemsAreCountedSeparately(t *testing.T) {
	t.Parallel()
	r, ctx := newFixture(t), t.Context()
	found, err := r.InsertOrGet(ctx, []claim.Request{request("a", 1), request("b", 1), request("c", 1)})
	if err != nil {
		t.Fatal(err)
	}
	r.clock.Advance(time.Second)
	if _, err := r.InsertOrGet(ctx, []claim.Request{request("a", 1), request("b", 2)}); err != nil { // a resend, and another attempt
		t.Fatal(err)
	}
	done := claim.Completion{Outcome: claim.Succeeded}.Summed()
	complete := claim.Transition{Kind: claim.Complete, Key: request("a", 1).Key, Attempt: claim.AttemptID{1}, Fence: found[0].Record.Fence, Completion: &done}
	stale := complete
	stale.Key, stale.Fence = request("b", 1).Key, 1
	for range 2 { // the second is a resend
		if _, err := r.Transition(ctx, []claim.Transition{complete, stale}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := r.Get(ctx, []claim.Key{complete.Key}); err != nil {
		t.Fatal(err)
	}
	if _, err := r.Purge(ctx, storage.TenantStep{Tenant: 1, Limit: 100}); err != nil {
		t.Fatal(err)
	}
	if _, err := r.Lapsed(ctx, storage.LapseStep{Limit: 100}); err != nil {
		t.Fatal(err)
	}
	// InsertOrGet received 3 + 2 items and inserted the first 3. Transition received 2 + 2, and only
	// the first completion of "a" applied, because "b" had a stale fencing token.
	r.wantMetric("warifu_store_operations_total", "lapsed ok", 1)
	r.wantMetric("warifu_store_operations_total", "insert_or_get ok", 2)
	r.wantMetric("warifu_store_operation_items_total", "insert_or_get", 5)
	r.wantMetric("warifu_store_applied_items_total", "insert_or_get", 3)
	r.wantMetric("warifu_store_operation_items_total", "transition", 4)
	r.wantMetric("warifu_store_applied_items_total", "transition", 1)
	r.wantMetric("warifu_store_operation_items_total", "get", 1)
	r.wantMetric("warifu_store_applied_items_total", "purge", 3)
	r.wantMetric("warifu_store_operation_duration_seconds_count", "transition", 2)
}

// ErrUnknown takes precedence over an ErrUnavailable that it wraps.
func TestEachStoreErrorHasItsOwnOutcomeLabel(t *testing.T) {
	t.Parallel()
	for label, err := range map[string]error{
		"unavailable": storage.ErrUnavailable, "unknown": fmt.Errorf("%w: %w", storage.ErrUnknown, storage.ErrUnavailable), "full": storage.ErrFull,
		"clock_suspect": storage.ErrClockSuspect, "damaged": storage.ErrDamaged, "closed": storage.ErrClosed, "canceled": context.Canceled,
		"invalid": storage.ErrRepeatedKey, "other": errors.New("something"),
	} {
		r := newFixture(t)
		r.fault = storagetest.Fault{Before: err}
		if _, got := r.Get(t.Context(), []claim.Key{request("a", 1).Key}); !errors.Is(got, err) {
			t.Errorf("%s: the error became %v", label, got)
		}
		r.wantMetric("warifu_store_operations_total", "get "+label, 1)
		// An error for one item counts as a failed item of a successful call.
		r.fault = storagetest.Fault{Lose: map[int]error{1: err}}
		if _, got := r.InsertOrGet(t.Context(), []claim.Request{request("a", 1), request("b", 1)}); got != nil {
			t.Fatal(got)
		}
		r.wantMetric("warifu_store_failed_items_total", "insert_or_get "+label, 1)
		r.wantMetric("warifu_store_operations_total", "insert_or_get ok", 1)
		r.wantMetric("warifu_store_applied_items_total", "insert_or_get", 1)
	}
}

func TestOnlyTracedCallsGetSpansAndNoneShowsEventIDs(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	if _, err := r.InsertOrGet(t.Context(), []claim.Request{request(canary, 1)}); err != nil {
		t.Fatal(err)
	}
	ctx, parent := r.provider.Tracer("test").Start(t.Context(), "test")
	if _, err := r.InsertOrGet(ctx, []claim.Request{request(canary, 1), request("b", 1)}); err != nil {
		t.Fatal(err)
	}
	r.fault = storagetest.Fault{After: fmt.Errorf("%w: row %q", storage.ErrUnknown, canary)}
	if _, err := r.Get(ctx, []claim.Key{request(canary, 1).Key}); err == nil {
		t.Fatal("Get succeeded despite the injected fault")
	}
	spans := r.spans.GetSpans()
	if len(spans) != 2 {
		t.Fatalf("%d spans, want one of each call within the trace", len(spans))
	}
	for i, name := range []string{"store insert_or_get", "store get"} {
		if s := spans[i]; s.Name != name || s.Parent.SpanID() != parent.SpanContext().SpanID() {
			t.Errorf("span %q has parent %v, want %q under the test's span", s.Name, s.Parent.SpanID(), name)
		}
	}
	if s := spans[1].Status; s.Code != codes.Error || s.Description != "unknown" {
		t.Errorf("status of the failed call = %+v, want an error described as unknown", s)
	}
	if text := fmt.Sprintf("%+v", spans); strings.Contains(text, canary) {
		t.Errorf("a span shows the event ID: %s", text)
	}
	if text := r.scrape(); strings.Contains(text, canary) || !strings.Contains(text, parent.SpanContext().TraceID().String()) {
		t.Errorf("metrics show the event ID or lack the trace exemplar: %s", text)
	}
}

func TestUntracedCallDoesNotAllocate(t *testing.T) { //nolint:paralleltest // it counts allocations
	plain := noopStore{}
	s, err := observe.New(observe.Config{Store: plain, Registry: prometheus.NewRegistry(), Clock: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	reqs := []claim.Request{request("a", 1)}
	if n := testing.AllocsPerRun(100, func() { _, _ = s.InsertOrGet(t.Context(), reqs) }); n != 0 {
		t.Errorf("allocations per call = %v, want 0", n)
	}
}

// noopStore is a store whose InsertOrGet does nothing.
type noopStore struct{ storage.Store }

func (noopStore) InsertOrGet(context.Context, []claim.Request) ([]storage.Found, error) {
	return nil, nil
}

func BenchmarkInstrumentationOverheadOfInsertOrGet(b *testing.B) {
	for name, tracer := range map[string]bool{"off": false, "on, not sampled": true} {
		b.Run(name, func(b *testing.B) {
			cfg := observe.Config{Store: noopStore{}, Registry: prometheus.NewRegistry(), Clock: time.Now}
			if tracer {
				cfg.Tracer = sdktrace.NewTracerProvider()
			}
			s, err := observe.New(cfg)
			if err != nil {
				b.Fatal(err)
			}
			reqs, ctx := []claim.Request{request("a", 1)}, b.Context()
			b.ReportAllocs()
			for b.Loop() {
				_, _ = s.InsertOrGet(ctx, reqs)
			}
		})
	}
}

func TestMetricsPassLintAndNewRejectsBadConfig(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	families, err := r.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	if problems, err := promlint.NewWithMetricFamilies(families).Lint(); err != nil || len(problems) > 0 {
		t.Errorf("promlint: %v %v", problems, err)
	}
	if _, err := observe.New(observe.Config{}); err == nil || strings.Count(err.Error(), "missing") != 3 {
		t.Errorf("New with an empty config = %v, want three missing fields", err)
	}
	if _, err := observe.New(observe.Config{Store: noopStore{}, Registry: r.registry, Clock: time.Now}); err == nil {
		t.Error("New registered a second store in the same registry, want an error")
	}
}

func TestInstrumentedStorePassesTheConformanceSuite(t *testing.T) {
	t.Parallel()
	storagetest.Run(t, func(_ storagetest.T, clock *storagetest.Clock, grace time.Duration) storage.Store {
		s, err := observe.New(observe.Config{
			Store: storagetest.NewModel(clock.Now, grace), Registry: prometheus.NewRegistry(), Clock: clock.Now, Tracer: sdktrace.NewTracerProvider(),
		})
		if err != nil {
			panic(err)
		}
		return s
	})
}
