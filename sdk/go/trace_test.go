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

func inMemoryTracing() (Option, *tracetest.InMemoryExporter, *sdktrace.TracerProvider) {
	spans := tracetest.NewInMemoryExporter()
	p := sdktrace.NewTracerProvider(sdktrace.WithSyncer(spans))
	return WithTracerProvider(p), spans, p
}

// onlySpanNamed fails the test unless exactly one span has the name.
func onlySpanNamed(t *testing.T, spans *tracetest.InMemoryExporter, name string) tracetest.SpanStub {
	t.Helper()
	var found []tracetest.SpanStub
	for _, s := range spans.GetSpans() {
		if s.Name == name {
			found = append(found, s)
		}
	}
	if len(found) != 1 {
		t.Fatalf("%d spans are named %q, want 1", len(found), name)
	}
	return found[0]
}

func spanAttribute(s tracetest.SpanStub, key string) string {
	for _, a := range s.Attributes {
		if a.Key == attribute.Key(key) {
			return a.Value.String()
		}
	}
	return ""
}

// The spans nest as caller, Do, call and request. The request's span ID reaches the server in
// Traceparent, and the handler runs under Do's span.
func TestOneTraceFromDoToTheServer(t *testing.T) {
	t.Parallel()
	var (
		mu      sync.Mutex
		parents = map[string]string{} // by path
	)
	server := serveOverHTTP(t, &fakeServer{}, func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			mu.Lock()
			parents[r.URL.Path[strings.LastIndexByte(r.URL.Path, '/')+1:]] = r.Header.Get("Traceparent")
			if r.Header.Get("Baggage") != "" {
				t.Error("the request carried the caller's baggage")
			}
			mu.Unlock()
			next.ServeHTTP(w, r)
		})
	})
	opt, spans, provider := inMemoryTracing()
	c := newHTTPTestClient(t, server.URL, opt)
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
	do := onlySpanNamed(t, spans, "warifu do")
	if do.Parent.SpanID() != root.SpanContext().SpanID() || inside.SpanID() != do.SpanContext.SpanID() || do.SpanKind != trace.SpanKindInternal {
		t.Errorf("Do's parent is %s and the handler's span is %s; want the root, and Do's internal span", do.Parent.SpanID(), inside.SpanID())
	}
	if spanAttribute(do, "warifu.applied") != "true" || spanAttribute(do, "warifu.accepted") != "true" || spanAttribute(do, "warifu.consumer") != "billing" || do.Status.Code != codes.Unset {
		t.Errorf("Do's span has %v and status %v, want applied, accepted, the consumer and no error", do.Attributes, do.Status)
	}
	for call, rpc := range map[string]string{"claim": "BatchClaim", "complete": "BatchComplete"} {
		callSpan, request := onlySpanNamed(t, spans, "warifu "+call), onlySpanNamed(t, spans, "warifu send "+call)
		if callSpan.Parent.SpanID() != do.SpanContext.SpanID() || request.Parent.SpanID() != callSpan.SpanContext.SpanID() {
			t.Errorf("%s: its parent is %s, want Do's span %s, with the request's span below the call's", call, callSpan.Parent.SpanID(), do.SpanContext.SpanID())
		}
		want := fmt.Sprintf("00-%s-%s-01", root.SpanContext().TraceID(), request.SpanContext.SpanID())
		if parents[rpc] != want || request.SpanKind != trace.SpanKindClient || spanAttribute(request, "warifu.items") != "1" {
			t.Errorf("%s: Traceparent = %q, want %q from a client span with 1 item", call, parents[rpc], want)
		}
	}
	if claim := onlySpanNamed(t, spans, "warifu claim"); spanAttribute(claim, "warifu.decision") != "GRANTED" {
		t.Errorf("claim attributes = %v, want decision GRANTED", claim.Attributes)
	}
	if parents["GetPolicy"] != "" {
		t.Errorf("the policy fetch had Traceparent %s, want none", parents["GetPolicy"])
	}
}

// A batch request's span is a child of one call's span, and links to all the others.
func TestBatchRequestSpanRefersToEveryCall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const callers = 20
		opt, spans, _ := inMemoryTracing()
		c, f := newClientAndFake(t, opt, WithBatching(Batching{Senders: 1}))
		unblock := blockBatchClaims(f)
		var wg sync.WaitGroup
		for i := range callers + 1 {
			wg.Go(func() { _, _ = c.Claim(t.Context(), event(fmt.Sprint(i))) })
			synctest.Wait() // the first alone, the rest together
		}
		unblock()
		wg.Wait()
		var calls, referenced []string
		for _, s := range spans.GetSpans() {
			switch {
			case s.Name == "warifu claim":
				calls = append(calls, s.SpanContext.SpanID().String())
			case s.Name == "warifu send claim":
				referenced = append(referenced, s.Parent.SpanID().String())
				for _, l := range s.Links {
					referenced = append(referenced, l.SpanContext.SpanID().String())
				}
			}
		}
		slices.Sort(calls)
		slices.Sort(referenced)
		if len(calls) != callers+1 || !slices.Equal(calls, referenced) {
			t.Errorf("call spans = %v, but request spans refer to %v; want the same 21", calls, referenced)
		}
	})
}

// Text from callers, handlers and servers may be sensitive. Of all that, spans hold only the
// consumer's name.
func TestSpansContainNoEventDataKeysOrErrorText(t *testing.T) {
	t.Parallel()
	const canary = "CANARY"
	opt, spans, _ := inMemoryTracing()
	faults := map[string]error{
		"none": nil,
		"unavailable": rpcErrorWithText(t, canary, &warifuv1.ErrorInfo{
			Reason: warifuv1.Reason_REASON_STORE_UNAVAILABLE, Field: canary, Limit: canary, RequestId: canary,
		}),
		"a proxy": connect.NewError(connect.CodeUnknown, canary),
	}
	for name, fault := range faults {
		for _, itemCode := range []string{"", canary} {
			t.Run(name+itemCode, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c, f := newClientAndFake(t, opt, WithAPIKey(canary), WithRetry(RetryPolicy{Tries: 1}))
					f.setBeforeRPC(func(context.Context, string) error { return fault })
					if itemCode != "" {
						f.failItem = func(string) *warifuv1.ItemError {
							return &warifuv1.ItemError{Code: canary, Message: canary, Info: &warifuv1.ErrorInfo{Field: canary}}
						}
					}
					callEveryMethodWith(t, c, canary)
				})
			})
		}
	}
	all := spans.GetSpans()
	if text := fmt.Sprintf("%+v", all); len(all) < 50 || strings.Contains(text, canary) {
		at := max(0, strings.Index(text, canary)-300)
		t.Errorf("%d spans, want at least 50 and no canary: …%s", len(all), text[at:min(len(text), at+600)])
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

func callEveryMethodWith(t *testing.T, c *Client, canary string) {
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

func rpcErrorWithText(t *testing.T, text string, info *warifuv1.ErrorInfo) error {
	t.Helper()
	e, _ := errors.AsType[*connect.Error](rpcError(t, connect.CodeUnavailable, info))
	out := connect.NewError(connect.CodeUnavailable, text)
	for _, d := range e.Details() {
		out = out.WithDetail(d)
	}
	return out
}

func TestDoSpanDescribesFailuresWithFixedText(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		fault   error
		handler Handler
		status  string
		kind    string
	}{
		"unavailable": {storeUnavailableError(t, true), nil, ErrUnavailable.Error(), "STORE_UNAVAILABLE"},
		"a proxy":     {connect.NewError(connect.CodeUnknown, "x"), nil, ErrReply.Error(), "unknown"},
		"handler":     {nil, handlerReturning(Completion{}, errors.New("x")), "the handler failed", "handler"},
		"rejected":    {nil, handlerReturning(Completion{}, Reject(Completion{})), "", ""},
		"panic":       {nil, func(context.Context, Grant) (Completion, error) { panic("x") }, "the handler panicked", "panic"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				opt, spans, _ := inMemoryTracing()
				c, f := newClientAndFake(t, opt, WithRetry(RetryPolicy{Tries: 1}))
				f.setBeforeRPC(func(context.Context, string) error { return tt.fault })
				func() {
					defer func() { _ = recover() }()
					_, _ = c.Do(t.Context(), event("e"), tt.handler)
				}()
				do := onlySpanNamed(t, spans, "warifu do")
				if do.Status.Description != tt.status || spanAttribute(do, "error.type") != tt.kind || (do.Status.Code == codes.Error) != (tt.status != "") {
					t.Errorf("status %v, attributes %v; want description %q and error.type %q", do.Status, do.Attributes, tt.status, tt.kind)
				}
			})
		})
	}
}

// Measures only the span and policy bookkeeping of a call, with tracing off and on.
func BenchmarkTracing(b *testing.B) {
	measure := func(b *testing.B, c *Client) {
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
	opt, _, _ := inMemoryTracing()
	for name, opts := range map[string][]Option{"off": nil, "on": {opt}} {
		b.Run(name, func(b *testing.B) {
			c, err := New("http://127.0.0.1:1", append(opts, WithAPIKey("k"))...)
			if err != nil {
				b.Fatal(err)
			}
			c.policies.entries.Store(&map[string]*policyEntry{"billing": {}})
			measure(b, c)
			if err := c.Close(); err != nil {
				b.Error(err)
			}
		})
	}
}
