package warifu_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/inprocess"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

func inMemoryTracing() (warifu.Option, *tracetest.InMemoryExporter, *sdktrace.TracerProvider) {
	spans := tracetest.NewInMemoryExporter()
	p := sdktrace.NewTracerProvider(sdktrace.WithSyncer(spans))
	return warifu.WithTracerProvider(p), spans, p
}

func event(id string) warifu.Event { return warifu.Event{Consumer: "billing", ID: id} }

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// failingWith returns a server that fails every call.
func failingWith(fault error) *connect.Server {
	server := connect.NewServer()
	server.SetUnknownHandler(func(context.Context, connect.Spec, connect.ServerStream) error { return fault })
	return server
}

// itemFailer fails the only item of each batch.
type itemFailer struct {
	warifuv1connect.UnimplementedClaimServiceHandler

	fault *warifuv1.ItemError
}

func (f itemFailer) BatchClaim(context.Context, *warifuv1.BatchClaimRequest) (*warifuv1.BatchClaimResponse, error) {
	return &warifuv1.BatchClaimResponse{Results: []*warifuv1.BatchClaimResult{{Result: &warifuv1.BatchClaimResult_Error{Error: f.fault}}}}, nil
}

func (f itemFailer) BatchComplete(context.Context, *warifuv1.BatchCompleteRequest) (*warifuv1.BatchCompleteResponse, error) {
	return &warifuv1.BatchCompleteResponse{Results: []*warifuv1.BatchCompleteResult{{Result: &warifuv1.BatchCompleteResult_Error{Error: f.fault}}}}, nil
}

// clientOf returns a client that tries each call once. Without a server, it has a real one.
func clientOf(t *testing.T, server *connect.Server, opts ...warifu.Option) *warifu.Client {
	t.Helper()
	opts = append(opts, warifu.WithRetry(warifu.RetryPolicy{Tries: 1}))
	if server == nil {
		return warifutest.NewServer(t).Client(opts...)
	}
	c, err := warifu.New("", append(opts, warifu.WithTransport(inprocess.New(server)))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() }) // reports the completions that this server never takes
	return c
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
	recording := roundTripFunc(func(r *http.Request) (*http.Response, error) {
		mu.Lock()
		parents[path.Base(r.URL.Path)] = r.Header.Get("Traceparent")
		mu.Unlock()
		if r.Header.Get("Baggage") != "" {
			t.Error("the request carried the caller's baggage")
		}
		return http.DefaultTransport.RoundTrip(r)
	})
	opt, spans, provider := inMemoryTracing()
	server := warifutest.NewServer(t)
	c, err := warifu.New(server.Listen(), opt, warifu.WithAPIKey(server.APIKey), warifu.WithHTTPClient(&http.Client{Transport: recording}))
	if err != nil {
		t.Fatal(err)
	}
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
	if _, err := c.Do(ctx, event("e"), func(ctx context.Context, _ warifu.Grant) (warifu.Completion, error) {
		inside = trace.SpanContextFromContext(ctx)
		return warifu.Completion{}, nil
	}); err != nil {
		t.Fatal(err)
	}
	if err := c.Close(); err != nil {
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
		server := warifutest.NewServer(t)
		c := server.Client(opt, warifu.WithBatching(warifu.Batching{Senders: 1}))
		server.Slow(1, time.Second, warifutest.CallClaim)
		var wg sync.WaitGroup
		for i := range callers + 1 {
			wg.Go(func() { _, _ = c.Claim(t.Context(), event(fmt.Sprint(i))) })
			synctest.Wait() // the first alone, the rest together
		}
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
	itemErrors := connect.NewServer()
	warifuv1connect.RegisterClaimServiceHandler(itemErrors, itemFailer{
		fault: &warifuv1.ItemError{Code: canary, Message: canary, Info: &warifuv1.ErrorInfo{Field: canary}},
	})
	for name, server := range map[string]*connect.Server{
		"none": nil,
		"unavailable": failingWith(unavailable(t, canary, &warifuv1.ErrorInfo{
			Reason: warifuv1.Reason_REASON_STORE_UNAVAILABLE, Field: canary, Limit: canary, RequestId: canary,
		})),
		"a proxy": failingWith(connect.NewError(connect.CodeUnknown, canary)),
		"items":   itemErrors,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				opts := []warifu.Option{opt}
				if server != nil { // the real one would refuse this key
					opts = append(opts, warifu.WithAPIKey(canary))
				}
				callEveryMethodWith(t, clientOf(t, server, opts...), canary)
			})
		})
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

func callEveryMethodWith(t *testing.T, c *warifu.Client, canary string) {
	t.Helper()
	e := warifu.Event{Consumer: "billing", ID: canary, Digests: []warifu.Digest{{Scheme: canary, Value: []byte(canary)}}}
	done := warifu.Completion{Body: []byte(canary), ContentType: canary, Metadata: map[string]string{canary: canary}}
	g := warifu.Grant{Consumer: "billing", EventID: canary, AttemptID: canary, Fence: 1}
	ctx := t.Context()
	id := warifu.WithAttemptID("7d444840-9dc0-4bdf-8b72-1f0a3b6f1d11")
	_, _ = c.Claim(ctx, e, id)
	_, _ = c.Claim(ctx, e, warifu.WithWait(1))
	_, _ = c.Record(ctx, e, done)
	_ = c.Complete(ctx, g, done)
	_, _ = c.Extend(ctx, g, 0)
	_ = c.Release(ctx, g)
	_, _ = c.Lookup(ctx, "billing", canary)
	for i, end := range []error{nil, errors.New(canary), warifu.Reject(done), warifu.Retryable(errors.New(canary))} {
		e.ID = canary + fmt.Sprint(i)
		_, _ = c.Do(ctx, e, func(context.Context, warifu.Grant) (warifu.Completion, error) { return done, end })
	}
	func() {
		defer func() { _ = recover() }()
		e.ID = canary + "panic"
		_, _ = c.Do(ctx, e, func(context.Context, warifu.Grant) (warifu.Completion, error) { panic(canary) })
	}()
}

// unavailable builds an error in the server's format.
func unavailable(t *testing.T, text string, info *warifuv1.ErrorInfo) error {
	t.Helper()
	detail, err := connectproto.NewErrorDetail(info)
	if err != nil {
		t.Fatal(err)
	}
	return connect.NewError(connect.CodeUnavailable, text).WithDetail(detail)
}

func TestDoSpanDescribesFailuresWithFixedText(t *testing.T) {
	t.Parallel()
	storeDown := unavailable(t, "x", &warifuv1.ErrorInfo{Reason: warifuv1.Reason_REASON_STORE_UNAVAILABLE, NotApplied: true})
	failWith := func(err error) warifu.Handler {
		return func(context.Context, warifu.Grant) (warifu.Completion, error) { return warifu.Completion{}, err }
	}
	for name, tt := range map[string]struct {
		server  *connect.Server
		handler warifu.Handler
		status  string
		kind    string
	}{
		"unavailable": {failingWith(storeDown), nil, warifu.ErrUnavailable.Error(), "STORE_UNAVAILABLE"},
		"a proxy":     {failingWith(connect.NewError(connect.CodeUnknown, "x")), nil, warifu.ErrReply.Error(), "unknown"},
		"handler":     {nil, failWith(errors.New("x")), "the handler failed", "handler"},
		"rejected":    {nil, failWith(warifu.Reject(warifu.Completion{})), "", ""},
		"panic":       {nil, func(context.Context, warifu.Grant) (warifu.Completion, error) { panic("x") }, "the handler panicked", "panic"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				opt, spans, _ := inMemoryTracing()
				c := clientOf(t, tt.server, opt)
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
