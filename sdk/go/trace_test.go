package warifu

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"connectrpc.com/connect/v2"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

func traced() (Option, *tracetest.InMemoryExporter, *sdktrace.TracerProvider) {
	spans := tracetest.NewInMemoryExporter()
	p := sdktrace.NewTracerProvider(sdktrace.WithSyncer(spans))
	return WithTracerProvider(p), spans, p
}

// named returns the only span of that name.
func named(t *testing.T, spans *tracetest.InMemoryExporter, name string) tracetest.SpanStub {
	t.Helper()
	var found []tracetest.SpanStub
	for _, s := range spans.GetSpans() {
		if s.Name == name {
			found = append(found, s)
		}
	}
	if len(found) != 1 {
		t.Fatalf("%d spans are called %q", len(found), name)
	}
	return found[0]
}

func attr(s tracetest.SpanStub, key string) string {
	for _, a := range s.Attributes {
		if a.Key == attribute.Key(key) {
			return a.Value.String()
		}
	}
	return ""
}

// One trace leads from the caller over Do, its claim and the request to what the
// server is told, and the handler works under it.
func TestOneTraceFromDoToTheServer(t *testing.T) {
	t.Parallel()
	var (
		mu      sync.Mutex
		parents = map[string]string{} // by path
	)
	server := overHTTP(t, &fake{}, func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			mu.Lock()
			parents[r.URL.Path[strings.LastIndexByte(r.URL.Path, '/')+1:]] = r.Header.Get("Traceparent")
			if r.Header.Get("Baggage") != "" {
				t.Error("baggage left the program")
			}
			mu.Unlock()
			next.ServeHTTP(w, r)
		})
	})
	opt, spans, provider := traced()
	c := dialed(t, server.URL, opt)
	ctx, root := provider.Tracer("test").Start(t.Context(), "root")
	member, err := baggage.NewMember("secret", "canary")
	if err != nil {
		t.Fatal(err)
	}
	bag, err := baggage.New(member)
	if err != nil {
		t.Fatal(err)
	}
	ctx = baggage.ContextWithBaggage(ctx, bag)
	var inside trace.SpanContext
	if _, err := c.Do(ctx, event("e"), func(ctx context.Context, _ Grant) (Completion, error) {
		inside = trace.SpanContextFromContext(ctx)
		return Completion{}, nil
	}); err != nil {
		t.Fatal(err)
	}
	do := named(t, spans, "warifu do")
	if do.Parent.SpanID() != root.SpanContext().SpanID() || inside.SpanID() != do.SpanContext.SpanID() || do.SpanKind != trace.SpanKindInternal {
		t.Errorf("do is under %s, the handler under %s", do.Parent.SpanID(), inside.SpanID())
	}
	if attr(do, "warifu.applied") != "true" || attr(do, "warifu.accepted") != "true" || attr(do, "warifu.consumer") != "billing" || do.Status.Code != codes.Unset {
		t.Errorf("do: %v, %v", do.Attributes, do.Status)
	}
	for call, rpc := range map[string]string{"claim": "BatchClaim", "complete": "BatchComplete"} {
		of, request := named(t, spans, "warifu "+call), named(t, spans, "warifu send "+call)
		if of.Parent.SpanID() != do.SpanContext.SpanID() || request.Parent.SpanID() != of.SpanContext.SpanID() {
			t.Errorf("%s: %s is not under %s", call, of.Parent.SpanID(), do.SpanContext.SpanID())
		}
		want := fmt.Sprintf("00-%s-%s-01", root.SpanContext().TraceID(), request.SpanContext.SpanID())
		if parents[rpc] != want || request.SpanKind != trace.SpanKindClient || attr(request, "warifu.items") != "1" {
			t.Errorf("%s: the server was told %q, want %q", call, parents[rpc], want)
		}
	}
	if claim := named(t, spans, "warifu claim"); attr(claim, "warifu.decision") != "GRANTED" {
		t.Errorf("claim: %v", claim.Attributes)
	}
	if parents["GetPolicy"] != "" {
		t.Errorf("a policy was asked for under %s", parents["GetPolicy"])
	}
}

// A request that many calls share is under one of them and linked to the rest.
func TestARequestIsLinkedToItsCalls(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const callers = 20
		opt, spans, _ := traced()
		c, f := setup(t, opt, WithBatching(Batching{Senders: 1}))
		letGo := hold(f)
		var wg sync.WaitGroup
		for i := range callers + 1 {
			wg.Go(func() { _, _ = c.Claim(t.Context(), event(fmt.Sprint(i))) })
			synctest.Wait() // the first alone, the rest together
		}
		letGo()
		wg.Wait()
		var calls, met []string
		for _, s := range spans.GetSpans() {
			switch {
			case s.Name == "warifu claim":
				calls = append(calls, s.SpanContext.SpanID().String())
			case s.Name == "warifu send claim":
				met = append(met, s.Parent.SpanID().String())
				for _, l := range s.Links {
					met = append(met, l.SpanContext.SpanID().String())
				}
			}
		}
		slices.Sort(calls)
		slices.Sort(met)
		if len(calls) != callers+1 || !slices.Equal(calls, met) {
			t.Errorf("calls %v; requests know %v", calls, met)
		}
	})
}

// Nothing that callers, handlers or servers say gets into spans: only consumers,
// and words of this package.
func TestSpansHoldNothingOfAnEvent(t *testing.T) {
	t.Parallel()
	const canary = "CANARY"
	opt, spans, _ := traced()
	faults := map[string]error{
		"none": nil,
		"unavailable": rpcErrorSaying(t, canary, &warifuv1.ErrorInfo{
			Reason: warifuv1.Reason_REASON_STORE_UNAVAILABLE, Field: canary, Limit: canary, RequestId: canary,
		}),
		"a proxy": connect.NewError(connect.CodeUnknown, canary),
	}
	for name, fault := range faults {
		for _, itemCode := range []string{"", canary} {
			t.Run(name+itemCode, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c, f := setup(t, opt, WithAPIKey(canary), WithRetry(RetryPolicy{Tries: 1}))
					f.fail(func(context.Context, string) error { return fault })
					if itemCode != "" {
						f.item = func(string) *warifuv1.ItemError {
							return &warifuv1.ItemError{Code: canary, Message: canary, Info: &warifuv1.ErrorInfo{Field: canary}}
						}
					}
					everyCall(t, c, canary)
				})
			})
		}
	}
	all := spans.GetSpans()
	if text := fmt.Sprintf("%+v", all); len(all) < 50 || strings.Contains(text, canary) {
		at := max(0, strings.Index(text, canary)-300)
		t.Errorf("in %d spans: …%s", len(all), text[at:min(len(text), at+600)])
	}
	for _, s := range all {
		if s.EndTime.IsZero() {
			t.Errorf("%s did not end", s.Name)
		}
		for _, id := range []string{"7d444840", "deadbeef"} { // attempt ID, digest
			if strings.Contains(fmt.Sprintf("%+v", s), id) {
				t.Errorf("%s holds %s", s.Name, id)
			}
		}
	}
}

func everyCall(t *testing.T, c *Client, canary string) {
	t.Helper()
	e := Event{Consumer: "billing", ID: canary, Digests: []Digest{{Scheme: canary, Value: []byte(canary)}}}
	done := Completion{Body: []byte(canary), ContentType: canary, Metadata: map[string]string{canary: canary}}
	g := Grant{Consumer: "billing", EventID: canary, AttemptID: canary, Fence: 1}
	ctx := t.Context()
	id := WithAttemptID("7d444840-9dc0-4bdf-8b72-1f0a3b6f1d11")
	_, _ = c.Claim(ctx, e, id)
	_, _ = c.Claim(ctx, e, WithWait(1))
	_, _ = c.Record(ctx, e, done)
	_ = c.Complete(ctx, g, done)
	_, _ = c.Extend(ctx, g, 0)
	_ = c.Release(ctx, g)
	_, _ = c.Lookup(ctx, "billing", canary)
	for i, end := range []error{nil, errors.New(canary), Reject(done), Retryable(errors.New(canary))} {
		e.ID = canary + fmt.Sprint(i)
		_, _ = c.Do(ctx, e, func(context.Context, Grant) (Completion, error) { return done, end })
	}
	func() {
		defer func() { _ = recover() }()
		e.ID = canary + "panic"
		_, _ = c.Do(ctx, e, func(context.Context, Grant) (Completion, error) { panic(canary) })
	}()
}

func rpcErrorSaying(t *testing.T, text string, info *warifuv1.ErrorInfo) error {
	t.Helper()
	e, _ := errors.AsType[*connect.Error](rpcError(t, connect.CodeUnavailable, info))
	out := connect.NewError(connect.CodeUnavailable, text)
	for _, d := range e.Details() {
		out = out.WithDetail(d)
	}
	return out
}

// How a Do ended is told in words of this package.
func TestSpansSayHowItEnded(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		fault   error
		handler Handler
		status  string
		kind    string
	}{
		"unavailable": {unavailable(t, true), nil, ErrUnavailable.Error(), "STORE_UNAVAILABLE"},
		"a proxy":     {connect.NewError(connect.CodeUnknown, "x"), nil, ErrReply.Error(), "unknown"},
		"handler":     {nil, returns(Completion{}, errors.New("x")), "the handler failed", "handler"},
		"rejected":    {nil, returns(Completion{}, Reject(Completion{})), "", ""},
		"panic":       {nil, func(context.Context, Grant) (Completion, error) { panic("x") }, "the handler panicked", "panic"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				opt, spans, _ := traced()
				c, f := setup(t, opt, WithRetry(RetryPolicy{Tries: 1}))
				f.fail(func(context.Context, string) error { return tt.fault })
				func() {
					defer func() { _ = recover() }()
					_, _ = c.Do(t.Context(), event("e"), tt.handler)
				}()
				do := named(t, spans, "warifu do")
				if do.Status.Description != tt.status || attr(do, "error.type") != tt.kind || (do.Status.Code == codes.Error) != (tt.status != "") {
					t.Errorf("%v, %v", do.Status, do.Attributes)
				}
			})
		})
	}
}

// BenchmarkTracing shows what a claim costs a client whose server takes no time:
// without tracing, spans cost nothing.
func BenchmarkTracing(b *testing.B) {
	seam := func(b *testing.B, c *Client) {
		b.Helper()
		b.ReportAllocs()
		for b.Loop() {
			ctx, s := c.startSpan(b.Context(), opClaim, "billing")
			s.endClaim(&Claim{Decision: Granted}, nil)
			_, s = c.startSpan(ctx, opDo, "billing")
			s.recordDo(&Result{}, nil)
			s.endDo(true)
			c.policies.use("billing")
		}
	}
	opt, _, _ := traced()
	for name, opts := range map[string][]Option{"off": nil, "on": {opt}} {
		b.Run(name, func(b *testing.B) {
			c, err := New("http://127.0.0.1:1", append(opts, WithAPIKey("k"))...)
			if err != nil {
				b.Fatal(err)
			}
			c.policies.entries.Store(&map[string]*policyEntry{"billing": {}})
			seam(b, c)
			if err := c.Close(); err != nil {
				b.Error(err)
			}
		})
	}
}
