package server_test

import (
	"bytes"
	"context"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/storage/registry"
)

// The gate rejects an over-quota call from its headers alone, after a delay. This holds
// in every protocol, for single and batch claims. The rejection is counted but not logged.
func TestEarlyQuotaRejectionMatchesTheInterceptorsError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log := &lockedBuffer{}
		w := newHTTPFixture(t, &slowStore{batch: time.Millisecond}, func(c *server.Config) {
			c.Logger = slog.New(slog.NewTextHandler(log, nil))
			epoch := time.Now()
			var err error
			if c.Quotas, err = quota.New(quota.Config{Monotonic: func() time.Duration { return time.Since(epoch) }}); err != nil {
				t.Fatal(err)
			}
			other, _ := c.Directory.Table().Tenant("other")
			other.Limits = registry.Limits{RequestsPerSecond: 1} // safe, because the server has not started
		})
		one := func(ctx context.Context, c warifuv1connect.ClaimServiceClient) error {
			_, err := c.Claim(ctx, claimRequest("e", attemptA))
			return err
		}
		many := func(ctx context.Context, c warifuv1connect.ClaimServiceClient) error {
			_, err := c.BatchClaim(ctx, &warifuv1.BatchClaimRequest{Items: []*warifuv1.ClaimRequest{claimRequest("e", attemptA)}})
			return err
		}
		calls := 0.0
		for proto, options := range map[string][]connecthttp.Option{
			"Connect": nil, "Connect in JSON": {connecthttp.WithProtoJSON()},
			"gRPC": {connecthttp.WithGRPC()}, "gRPC-Web": {connecthttp.WithGRPCWeb()},
		} {
			options = append(options, connecthttp.WithCompressors())
			transport := connecthttp.NewTransport(&http.Client{Transport: w.transport(proto == "gRPC")}, "http://warifu.test", options...)
			c := warifuv1connect.NewClaimServiceClient(connect.NewClient(transport, bearer(w.keys["other"])))
			for name, send := range map[string]func(context.Context, warifuv1connect.ClaimServiceClient) error{"single": one, "batch": many} {
				for one(t.Context(), w.client("other")) == nil { // use up the burst
				}
				// An in-process call bypasses the gate, and an HTTP call meets it.
				direct := send(t.Context(), w.client("other"))
				lines, start := strings.Count(log.String(), "\n"), time.Now()
				early := send(t.Context(), c)
				calls++
				if early == nil || strings.Count(log.String(), "\n") != lines || time.Since(start) < interceptor.HoldMax {
					t.Fatalf("%s, %s: got %v, want a delayed, unlogged rejection by the gate", proto, name, early)
				}
				wantSameRejection(t, proto+", "+name, direct, early)
			}
		}
		// Each round had a direct rejection and an early one.
		if got := metricValue(t, w.testServer, `warifu_quota_refused_total{quota="requests"}`); got < 2*calls {
			t.Errorf("%v rejections are counted, want at least twice the gate's %v", got, calls)
		}
		text := scrape(t, w.testServer)
		for _, method := range []string{"Claim", "BatchClaim"} {
			series := `warifu_rpc_requests_total{code="resource_exhausted",method="` + method + `"} `
			if !strings.Contains(text, series) || strings.Contains(text, series+"0\n") {
				t.Errorf("rejected calls of %s are not counted", method)
			}
		}
	})
}

// wantSameRejection compares two errors, except for their request IDs and retry delays.
// The early one must have both.
func wantSameRejection(t *testing.T, name string, direct, early error) {
	t.Helper()
	want, got := errorInfo(t, direct), errorInfo(t, early)
	after := got.GetRetryAfter().AsDuration()
	if after <= 0 || retryInfo(t, early).AsDuration() != after || got.GetRequestId() == "" || got.GetRequestId() == want.GetRequestId() {
		t.Errorf("%s: detail %v and RetryInfo %v, want a new request ID and equal retry delays", name, got, retryInfo(t, early))
	}
	want, got = proto.CloneOf(want), proto.CloneOf(got)
	want.RequestId, got.RequestId, want.RetryAfter, got.RetryAfter = "", "", &durationpb.Duration{}, &durationpb.Duration{}
	if !proto.Equal(want, got) || !got.GetNotApplied() || connect.CodeOf(direct) != connect.CodeOf(early) || direct.Error() != early.Error() {
		t.Errorf("%s: got %v %v, want %v %v", name, early, got, direct, want)
	}
}

// The body is invalid, so a 429 shows that the gate rejected the call.
func TestEarlyQuotaRejectionHasTheUsualHeaders(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newHTTPFixture(t, &slowStore{batch: time.Millisecond}, withQuota(t, 1))
		c := w.client("other")
		for {
			if _, err := c.Claim(t.Context(), claimRequest("e", attemptA)); err != nil {
				break
			}
		}
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://warifu.test"+warifuv1connect.ClaimServiceClaimProcedure, bytes.NewReader([]byte("not JSON")))
		if err != nil {
			t.Fatal(err)
		}
		r.Header = http.Header{"Content-Type": {"application/json"}, "Authorization": {"Bearer " + w.keys["other"]}, interceptor.RequestIDHeader: {"mine"}}
		res, err := w.transport(false).RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		if err := res.Body.Close(); err != nil {
			t.Error(err)
		}
		h := res.Header
		if res.StatusCode != http.StatusTooManyRequests || h.Get(interceptor.RequestIDHeader) != "mine" || h.Get("Cache-Control") != "no-store" || h.Get("Content-Type") != "application/json" {
			t.Errorf("status %d, headers %v; want 429 with the request ID, no-store and JSON", res.StatusCode, h)
		}
	})
}
