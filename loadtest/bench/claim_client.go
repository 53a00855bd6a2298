package main

import (
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect/v2"

	"github.com/warifu/warifu/loadtest/measure"
	warifu "github.com/warifu/warifu/sdk/go"
)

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
	return j.loop(ctx, op(client))
}

func claimNew(ctx context.Context, client *warifu.Client, e warifu.Event) (warifu.Grant, error) {
	resp, err := client.Claim(ctx, e)
	if err == nil && resp.Decision != warifu.Granted {
		err = fmt.Errorf("a new event got the decision %s", resp.Decision)
	}
	return resp.Grant, err
}

func sdkClaim(ctx context.Context, j *job) (measure.Sample, error) {
	gen := newEventGenerator()
	s, err := withSDK(ctx, j, func(client *warifu.Client) measure.Op {
		return func(ctx context.Context, _ int) (int, error) {
			_, err := claimNew(ctx, client, gen.event(gen.take(1)))
			return 1, err
		}
	})
	s.Extra = gen.claimTotals()
	return s, err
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
