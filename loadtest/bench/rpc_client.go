package main

import (
	"context"
	"fmt"
	"net/http"
	"uuid"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/loadtest/measure"
)

// unary claims new events with one RPC each, using the generated client without the SDK.
func unary(ctx context.Context, j *job) (measure.Sample, error) {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.DisableCompression = true
	transport.MaxIdleConns, transport.MaxIdleConnsPerHost = 0, j.Callers
	defer transport.CloseIdleConnections()
	rpc := warifuv1connect.NewClaimServiceClient(connect.NewClient(
		connecthttp.NewTransport(&http.Client{Transport: transport}, j.Address, connecthttp.WithCompressors()), bearer(j.Key)))
	gen := newEventGenerator()
	return j.loop(ctx, func(ctx context.Context, _ int) (int, error) {
		n := gen.take(1)
		resp, err := rpc.Claim(ctx, &warifuv1.ClaimRequest{
			Consumer: consumer, EventId: gen.id(n), AttemptId: uuid.New().String(),
			Digests: []*warifuv1.Digest{{Scheme: digestScheme, Value: gen.appendDigest(nil, n)}},
		})
		if connect.CodeOf(err) == connect.CodeResourceExhausted {
			return 0, nil // the server shed this request under load, so do not count it
		}
		if err == nil && resp.GetDecision() != warifuv1.Decision_DECISION_GRANTED {
			err = fmt.Errorf("a new event got the decision %s", resp.GetDecision())
		}
		return 1, err
	})
}

func bearer(key string) connect.ClientInterceptor {
	return func(next connect.ClientFunc) connect.ClientFunc {
		return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
			ctx, info := connect.NewClientContext(ctx)
			info.RequestHeader().Set("Authorization", "Bearer "+key)
			return next(ctx, spec)
		}
	}
}
