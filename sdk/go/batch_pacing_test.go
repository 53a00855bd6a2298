package warifu

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestRequestsInFlightDependOnLatency(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		batching   Batching
		fast, slow int // earlier responses, in this order
		want       int64
	}{
		"far":            {slow: slowStreakFirst, want: eagerCallsMax},
		"not known yet":  {slow: slowStreakFirst - 1, want: sendersDefault},
		"near but busy":  {fast: 1, slow: slowStreakFirst, want: sendersDefault},
		"moved far away": {fast: 1, slow: slowStreakLater, want: eagerCallsMax},
		"explicit limit": {batching: Batching{Senders: 2}, slow: slowStreakFirst, want: 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, f := setup(t, WithBatching(row.batching))
			var requests, inFlight, events atomic.Int64
			f.before = func(_ context.Context, rpc string) error {
				if rpc == "BatchClaim" && requests.Add(1) > int64(row.fast) {
					inFlight.Add(1)
					defer inFlight.Add(-1)
					time.Sleep(farLatency)
				}
				return nil
			}
			claim := func() {
				if got, err := c.Claim(t.Context(), event(strconv.FormatInt(events.Add(1), 10))); err != nil || got.Decision != Granted {
					t.Errorf("%s: %v, %v", name, got.Decision, err)
				}
			}
			for range row.fast + row.slow {
				claim()
			}
			var callers sync.WaitGroup
			for range 5 * eagerCallsMax {
				callers.Go(claim)
				synctest.Wait()
			}
			if got := inFlight.Load(); got != row.want {
				t.Errorf("%s: %d requests in flight, want %d", name, got, row.want)
			}
			callers.Wait()
			if got := requests.Load() - int64(row.fast+row.slow); got != row.want+1 {
				t.Errorf("%s: %d requests; the waiting calls did not share one", name, got)
			}
		})
	}
}
