package interceptor

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/attribute"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
)

func newTracerProvider(opts ...sdktrace.TracerProviderOption) (*sdktrace.TracerProvider, *tracetest.InMemoryExporter) {
	spans := tracetest.NewInMemoryExporter()
	return sdktrace.NewTracerProvider(append(opts, sdktrace.WithSyncer(spans))...), spans
}

// The span continues the caller's trace. Unlisted procedures get no span.
func TestCallSpanHasAttributesButNoEventID(t *testing.T) {
	t.Parallel()
	provider, spans := newTracerProvider()
	methods := methodTable(Method{Name: "Call"})
	outer, annotate, err := Trace(methods, provider)
	if err != nil {
		t.Fatal(err)
	}
	// A traceparent header has the trace ID at [3:35] and the span ID at [36:52].
	const parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	var handlerSpan trace.SpanContext
	s := connect.NewServer(outer, RequestID(methods, time.Now), annotate)
	s.Register(connect.Method{Spec: connect.Spec{Procedure: procedure}, Handler: func(ctx context.Context, _ connect.Spec, _ connect.ServerStream) error {
		call := CallFrom(ctx)
		call.About("orders", "CANARY-event")
		call.Items(3)
		handlerSpan = trace.SpanContextFromContext(call)
		return fault.New(warifuv1.Reason_REASON_STORE_UNAVAILABLE, "away").WithCause(fmt.Errorf("CANARY"))
	}})
	s.SetUnknownHandler(func(context.Context, connect.Spec, connect.ServerStream) error { return nil })
	info := &connect.CallInfo{}
	info.RequestHeader().Set("traceparent", parent)
	info.RequestHeader().Set("X-Request-Id", "r-1")
	if err := s.Call(t.Context(), procedure, info, nil); err == nil {
		t.Fatal("the call succeeded, want the handler's error")
	}
	_ = s.Call(t.Context(), "/CANARY/Unknown", &connect.CallInfo{}, nil) // must add no span
	got := spans.GetSpans()
	if len(got) != 1 || got[0].SpanContext.TraceID().String() != parent[3:35] || got[0].Parent.SpanID().String() != parent[36:52] || handlerSpan.SpanID() != got[0].SpanContext.SpanID() {
		t.Fatalf("spans = %+v, want one child of the caller's span, active in the handler", got)
	}
	for _, want := range []attribute.KeyValue{
		attribute.String("warifu.request_id", "r-1"), attribute.String("warifu.consumer", "orders"),
		attribute.Int("warifu.items", 3), attribute.String("warifu.reason", "REASON_STORE_UNAVAILABLE"),
	} {
		if !slices.Contains(got[0].Attributes, want) {
			t.Errorf("the span lacks %v: %v", want, got[0].Attributes)
		}
	}
	if text := fmt.Sprintf("%+v", got); strings.Contains(text, "CANARY") {
		t.Errorf("the span leaks the event ID or the cause: %s", text)
	}
}

// The arbiter combines concurrent calls into one batch for the store. Without a
// sampled call, the batch gets no span.
func TestBatchSpanIsUnderTheFirstSampledCallAndLinksTheRest(t *testing.T) {
	t.Parallel()
	provider, spans := newTracerProvider()
	begin := BatchTrace(provider)
	ctx, end := begin(t.Context(), "claim", slices.Values([]context.Context{t.Context()}), 1)
	end()
	if ctx != t.Context() || len(spans.GetSpans()) != 0 {
		t.Errorf("spans of an untraced batch = %v, want none", spans.GetSpans())
	}
	calls := []context.Context{t.Context()}
	var callSpans []trace.SpanContext
	for range batchLinksMax + 5 {
		ctx, span := provider.Tracer("t").Start(t.Context(), "call")
		calls, callSpans = append(calls, ctx), append(callSpans, span.SpanContext())
	}
	ctx, end = begin(t.Context(), "claim", slices.Values(calls), 7)
	end()
	got := spans.GetSpans()[0]
	if got.Name != "arbiter claim" || got.Parent.SpanID() != callSpans[0].SpanID() || len(got.Links) != batchLinksMax || got.Links[0].SpanContext.SpanID() != callSpans[1].SpanID() {
		t.Errorf("span %q has parent %v and %d links, want arbiter claim under the first call with batchLinksMax links", got.Name, got.Parent.SpanID(), len(got.Links))
	}
	if trace.SpanContextFromContext(ctx).SpanID() != got.SpanContext.SpanID() {
		t.Error("the returned context does not carry the batch span")
	}
}

func TestOnlySampledCallsAddAnExemplar(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		sampler sdktrace.Sampler
		want    bool
	}{"sampled": {sdktrace.AlwaysSample(), true}, "not sampled": {sdktrace.NeverSample(), false}} {
		provider, _ := newTracerProvider(sdktrace.WithSampler(c.sampler))
		registry, methods := prometheus.NewPedanticRegistry(), methodTable(Method{Name: "Call"})
		meter, err := NewMeter(registry, methods, time.Now, true)
		if err != nil {
			t.Fatal(err)
		}
		outer, annotate, err := Trace(methods, provider)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := call(t.Context(), okHandler, outer, RequestID(methods, time.Now), annotate, meter.Intercept); err != nil {
			t.Fatal(err)
		}
		families, err := registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Contains(fmt.Sprint(families), "trace_id"); got != c.want {
			t.Errorf("%s: has an exemplar = %v, want %v", name, got, c.want)
		}
	}
}

func TestMeterDoesNotAllocateWithoutTracing(t *testing.T) { // not parallel, because it counts allocations
	methods := methodTable(Method{Name: "Call"})
	meter, err := NewMeter(prometheus.NewRegistry(), methods, time.Now, false)
	if err != nil {
		t.Fatal(err)
	}
	measured := meter.Intercept(okHandler)
	ctx := &Call{Context: t.Context(), Began: time.Now(), Method: methods[procedure]}
	if n := testing.AllocsPerRun(100, func() { _ = measured(ctx, connect.Spec{}, nil) }); n != 0 {
		t.Errorf("a call allocates %v times, want 0", n)
	}
}
