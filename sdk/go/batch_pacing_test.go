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

// After measuring a long round trip, a client with the default Senders (0) raises its concurrency
// to 8 requests. An explicit limit never changes.
func TestSlowNetworkRaisesConcurrencyUnlessSendersIsSet(t *testing.T) {
	t.Parallel()
	for senders, want := range map[int]int64{0: 8, 2: 2} {
		synctest.Test(t, func(t *testing.T) {
			c, f := newClientAndFake(t, WithBatching(Batching{Senders: senders}))
			var inFlight, events atomic.Int64
			f.beforeRPC = func(context.Context, string) error {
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
			for range 20 { // lets the client measure the round trip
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
