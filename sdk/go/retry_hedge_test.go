package warifu

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

func durationOf(d time.Duration) *durationpb.Duration { return durationpb.New(d) }

// Hedging sends a second request when the first takes longer than the delay, and uses the first
// success. It needs WithHedging and a token from the retry budget.
func TestOnlySlowLookupsAreHedged(t *testing.T) {
	t.Parallel()
	const delay, slow = 50 * time.Millisecond, time.Second
	for name, tt := range map[string]struct {
		opts   []Option
		spent  bool          // the retry budget is exhausted
		first  time.Duration // the latency of the first request
		second time.Duration // the latency of the second
		fails  bool          // the first request fails
		took   time.Duration // the expected duration of Lookup
		sent   int           // the expected number of requests
	}{
		"off":             {first: slow, took: slow, sent: 1},
		"in time":         {opts: []Option{WithHedging(delay)}, first: delay - 1, took: delay - 1, sent: 1},
		"late":            {opts: []Option{WithHedging(delay)}, first: slow, second: delay, took: 2 * delay, sent: 2},
		"both late":       {opts: []Option{WithHedging(delay)}, first: slow, second: 2 * slow, took: slow, sent: 2},
		"the first fails": {opts: []Option{WithHedging(delay)}, first: 2 * delay, second: slow, fails: true, took: slow + delay, sent: 2},
		"no retry budget": {opts: []Option{WithHedging(delay)}, spent: true, first: slow, took: slow, sent: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t, append([]Option{WithRetry(RetryPolicy{Tries: 1})}, tt.opts...)...)
				if tt.spent {
					for c.requests.retrier.Budget.Spend(opLookup, "") {
					}
				}
				var n atomic.Int64
				f.beforeRPC = func(ctx context.Context, _ string) error {
					first := n.Add(1) == 1
					wait := tt.second
					if first {
						wait = tt.first
					}
					if backoff.Sleep(ctx, wait) != nil {
						return ctx.Err()
					}
					if first && tt.fails {
						return connect.NewError(connect.CodeUnavailable, "down")
					}
					return nil
				}
				start := time.Now()
				r, err := c.Lookup(t.Context(), "billing", "e")
				if took := time.Since(start); err != nil || r.State != StateAbsent || took != tt.took || f.rpcCount("Lookup") != tt.sent {
					t.Errorf("Lookup = %+v, %v after %s and %d requests; want success after %s and %d", r, err, took, f.rpcCount("Lookup"), tt.took, tt.sent)
				}
				synctest.Wait() // synctest fails the test if the slower request's goroutine leaks
			})
		})
	}
	// A claim is never hedged, and hedging does not hide a lookup's error.
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t, WithHedging(delay), WithRetry(RetryPolicy{Tries: 1}))
		f.beforeRPC = func(context.Context, string) error { time.Sleep(slow); return nil }
		if _, err := c.Claim(t.Context(), event("e")); err != nil || f.rpcCount("BatchClaim") != 1 {
			t.Errorf("a slow claim was sent %d times with error %v, want once", f.rpcCount("BatchClaim"), err)
		}
		f.setBeforeRPC(func(context.Context, string) error { return errors.New("bug") })
		if _, err := c.Lookup(t.Context(), "billing", "e"); err == nil {
			t.Error("Lookup succeeded although its request failed")
		}
	})
}
