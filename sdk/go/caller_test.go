package warifu

import (
	"context"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"go.opentelemetry.io/otel/trace"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
)

// callerLog records the worker and trace ID of each claim, by event ID.
type callerLog struct {
	*fakeServer
	seen sync.Map
}

func (l *callerLog) Claim(ctx context.Context, r *warifuv1.ClaimRequest) (*warifuv1.ClaimResponse, error) {
	l.seen.Store(r.GetEventId(), r.GetHistoryWorker()+" "+r.GetHistoryTraceId())
	return l.fakeServer.Claim(ctx, r)
}

func (l *callerLog) BatchClaim(ctx context.Context, batch *warifuv1.BatchClaimRequest) (*warifuv1.BatchClaimResponse, error) {
	for _, r := range batch.GetItems() {
		l.seen.Store(r.GetEventId(), r.GetHistoryWorker()+" "+r.GetHistoryTraceId())
	}
	return l.fakeServer.BatchClaim(ctx, batch)
}

func TestEachClaimCarriesItsOwnTrace(t *testing.T) {
	t.Parallel()
	var log callerLog
	c, _ := newClientAndWrappedFake(t, func(f *fakeServer) warifuv1connect.ClaimServiceHandler { log.fakeServer = f; return &log }, WithWorker("pod-é"))
	claim := func(n int) {
		id := trace.TraceID{0: 0xab, 15: byte(n)}
		ctx := trace.ContextWithSpanContext(t.Context(), trace.NewSpanContext(trace.SpanContextConfig{TraceID: id, SpanID: trace.SpanID{1}}))
		want := id.String()
		var opts []ClaimOption
		switch n % 5 {
		case 1: // a pooled request must not keep an earlier trace
			ctx, want = t.Context(), ""
		case 2: // a waiting claim is not batched
			opts = append(opts, WithWait(time.Second))
		case 3: // the option overrides the context's trace
			opts, want = append(opts, WithTraceID(trace.TraceID{1})), trace.TraceID{1}.String()
		case 4: // a zero ID does not
			opts = append(opts, WithTraceID(trace.TraceID{}))
		}
		if _, err := c.Claim(ctx, Event{Consumer: "billing", ID: strconv.Itoa(n)}, opts...); err != nil {
			t.Error(err)
		}
		if got, _ := log.seen.Load(strconv.Itoa(n)); got != "pod-é "+want {
			t.Errorf("claim %d sent %q, want the trace %q", n, got, want)
		}
	}
	var batched sync.WaitGroup
	for n := range 100 {
		batched.Go(func() { claim(n) })
	}
	batched.Wait()
	for n := 100; n < 110; n++ {
		claim(n)
	}
}

func TestWorkerNameMustBeUTF8WithoutNULWithin128Bytes(t *testing.T) {
	t.Parallel()
	for name, valid := range map[string]bool{
		"": true, "a\nb": true, strings.Repeat("é", 64): true, strings.Repeat("é", 64) + "x": false, "a\x00": false, "\xff": false,
	} {
		if _, err := newConfig("http://127.0.0.1:1", []Option{WithAPIKey("k"), WithWorker(name)}); (err == nil) != valid {
			t.Errorf("WithWorker(%q) = %v, want valid = %t", name, err, valid)
		}
	}
}
