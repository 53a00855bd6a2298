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

	"github.com/warifu/warifu/internal/backoff"
)

func durationOf(d time.Duration) *durationpb.Duration { return durationpb.New(d) }

// A read that is late is made once more, if that is asked for and paid for; nothing
// else is.
func TestHedgedReads(t *testing.T) {
	t.Parallel()
	const delay, slow = 50 * time.Millisecond, time.Second
	for name, tt := range map[string]struct {
		opts   []Option
		spent  bool // the budget
		first  time.Duration
		second time.Duration
		fails  bool // the first
		took   time.Duration
		sent   int
	}{
		"off":             {first: slow, took: slow, sent: 1},
		"in time":         {opts: []Option{WithHedging(delay)}, first: delay - 1, took: delay - 1, sent: 1},
		"late":            {opts: []Option{WithHedging(delay)}, first: slow, second: delay, took: 2 * delay, sent: 2},
		"both late":       {opts: []Option{WithHedging(delay)}, first: slow, second: 2 * slow, took: slow, sent: 2},
		"the first fails": {opts: []Option{WithHedging(delay)}, first: 2 * delay, second: slow, fails: true, took: slow + delay, sent: 2},
		"not paid for":    {opts: []Option{WithHedging(delay)}, spent: true, first: slow, took: slow, sent: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := setup(t, append([]Option{WithRetry(RetryPolicy{Tries: 1})}, tt.opts...)...)
				if tt.spent {
					for c.requests.retrier.Budget.Spend(opLookup, "") {
					}
				}
				var n atomic.Int64
				f.before = func(ctx context.Context, _ string) error {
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
				began := time.Now()
				r, err := c.Lookup(t.Context(), "billing", "e")
				if took := time.Since(began); err != nil || r.State != StateAbsent || took != tt.took || f.rpcs("Lookup") != tt.sent {
					t.Errorf("%+v, %v: %s, sent %d times", r, err, took, f.rpcs("Lookup"))
				}
				synctest.Wait() // the loser has ended: see goleak, and the bubble
			})
		})
	}
	synctest.Test(t, func(t *testing.T) {
		c, f := setup(t, WithHedging(delay), WithRetry(RetryPolicy{Tries: 1}))
		f.before = func(context.Context, string) error { time.Sleep(slow); return nil }
		if _, err := c.Claim(t.Context(), event("e")); err != nil || f.rpcs("BatchClaim") != 1 {
			t.Errorf("a claim is sent %d times: %v", f.rpcs("BatchClaim"), err)
		}
		f.fail(func(context.Context, string) error { return errors.New("bug") })
		if _, err := c.Lookup(t.Context(), "billing", "e"); err == nil {
			t.Error("a read that failed is answered")
		}
	})
}
