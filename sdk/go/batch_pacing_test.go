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

func TestOnlyAnExplicitSendersLimitHoldsOnASlowNetwork(t *testing.T) {
	t.Parallel()
	for senders, want := range map[int]int64{0: 8, 2: 2} {
		synctest.Test(t, func(t *testing.T) {
			c, f := setup(t, WithBatching(Batching{Senders: senders}))
			var inFlight, events atomic.Int64
			f.before = func(context.Context, string) error {
				inFlight.Add(1)
				defer inFlight.Add(-1)
				time.Sleep(50 * time.Millisecond)
				return nil
			}
			claim := func() {
				if _, err := c.Claim(t.Context(), event(strconv.FormatInt(events.Add(1), 10))); err != nil {
					t.Error(err)
				}
			}
			for range 20 {
				claim()
			}
			var callers sync.WaitGroup
			for range 40 {
				callers.Go(claim)
				synctest.Wait()
			}
			if got := inFlight.Load(); got != want {
				t.Errorf("Senders %d: %d requests in flight, want %d", senders, got, want)
			}
			callers.Wait()
		})
	}
}
