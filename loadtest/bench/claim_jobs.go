package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"github.com/google/uuid"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/loadtest/measure"
	warifu "github.com/warifu/warifu/sdk/go"
)

const resultLen = 64

func (e *eventGenerator) event(n uint64) warifu.Event {
	return warifu.Event{
		Consumer: consumer, ID: e.id(n),
		Digests: []warifu.Digest{{Scheme: digestScheme, Value: e.appendDigest(make([]byte, 0, digestLen), n)}},
	}
}

// A benchmark job runs in a child process and reports its totals, including the warm-up, under
// these keys of Sample.Extra. The parent process checks them against the database's row counts.
const (
	totalClaims      = "claims_made"
	totalCompletions = "completions_made"
)

// claimTotals returns a Sample.Extra that counts one claim per generated event.
func (e *eventGenerator) claimTotals() map[string]float64 {
	return map[string]float64{totalClaims: float64(e.next.Load())}
}

// withSDK runs op against the job's server through the Go SDK.
func withSDK(ctx context.Context, j *job, op func(*warifu.Client) measure.Op) (s measure.Sample, err error) {
	client, err := warifu.New(j.Address, warifu.WithAPIKey(j.Key))
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	return measure.Loop(ctx, j.plan(), op(client))
}

func claimNew(ctx context.Context, client *warifu.Client, e warifu.Event) (warifu.Grant, error) {
	resp, err := client.Claim(ctx, e)
	if err == nil && resp.Decision != warifu.Granted {
		err = fmt.Errorf("a new event got the decision %s", resp.Decision)
	}
	return resp.Grant, err
}

func sdkClaim(ctx context.Context, j *job) (measure.Sample, error) {
	ev := newEventGenerator()
	s, err := withSDK(ctx, j, func(client *warifu.Client) measure.Op {
		return func(ctx context.Context, _ int) (int, error) {
			_, err := claimNew(ctx, client, ev.event(ev.take(1)))
			return 1, err
		}
	})
	s.Extra = ev.claimTotals()
	return s, err
}

// unary claims new events with one RPC each, using the generated client without the SDK.
func unary(ctx context.Context, j *job) (measure.Sample, error) {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.DisableCompression = true
	transport.MaxIdleConns, transport.MaxIdleConnsPerHost = 0, j.Callers
	defer transport.CloseIdleConnections()
	rpc := warifuv1connect.NewClaimServiceClient(connect.NewClient(
		connecthttp.NewTransport(&http.Client{Transport: transport}, j.Address, connecthttp.WithCompressors()), bearer(j.Key)))
	ev := newEventGenerator()
	return measure.Loop(ctx, j.plan(), func(ctx context.Context, _ int) (int, error) {
		n := ev.take(1)
		resp, err := rpc.Claim(ctx, &warifuv1.ClaimRequest{
			Consumer: consumer, EventId: ev.id(n), AttemptId: uuid.NewString(),
			Digests: []*warifuv1.Digest{{Scheme: digestScheme, Value: ev.appendDigest(nil, n)}},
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
