package arbiter

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// withPacing gives the arbiter 8 senders and turns on pacing, which holds calls back so that
// they can share a batch.
func withPacing(c *Config) {
	start := time.Now()
	c.Senders, c.PacingClock = 8, func() time.Duration { return time.Since(start) }
}

// Each row warms up at one store latency, then sends six claims, gap apart. On a fast store, the
// first claim holds back the other five, which share a second round trip. From a latency of 5 ms,
// a batch may start every latency/8, so claims that are 1.5 ms apart each get a round trip.
func TestPacingAdaptsConcurrentBatchesToStoreLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, withPacing)
		for round, c := range []struct {
			latency, gap time.Duration
			trips        int64
		}{
			{time.Millisecond, 150 * time.Microsecond, 2},
			{10 * time.Millisecond, 1500 * time.Microsecond, 6},
			{10 * time.Millisecond, 0, 2}, // a burst does not take every sender
			{time.Millisecond, 150 * time.Microsecond, 2},
		} {
			r.store.onCall(func(context.Context, string) error { time.Sleep(c.latency); return nil })
			for n := range 20 {
				r.mustGrant(claimRequest(fmt.Sprint("warm", round, n), 1))
			}
			synctest.Wait()
			before := r.store.roundTrips()
			var calls []<-chan []Answered
			for n := range 6 {
				calls = append(calls, r.claimAsync(t.Context(), claimRequest(fmt.Sprint("burst", round, n), 1)))
				synctest.Wait()
				time.Sleep(c.gap)
			}
			for _, call := range calls {
				<-call
			}
			if got := r.store.roundTrips() - before; got != c.trips {
				t.Errorf("latency %v: %d round trips, want %d", c.latency, got, c.trips)
			}
		}
	})
}

// A batch in flight holds back the next one for at most holdMax. This applies whether a sender
// goroutine runs it or, with AllowInline, the caller itself.
func TestStalledBatchDelaysOthersOnce(t *testing.T) {
	for _, ctx := range []context.Context{context.Background(), storage.AllowInline(context.Background())} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, withPacing)
			lock := r.blockStore()
			stalled := r.claimAsync(ctx, claimRequest("locked", 1))
			synctest.Wait()
			r.store.onCall(func(context.Context, string) error { return nil })
			start := time.Now()
			for n := range 5 {
				r.mustGrant(claimRequest(fmt.Sprint(n), 1))
			}
			if waited := time.Since(start); waited != holdMax {
				t.Errorf("other keys waited %v, want %v", waited, holdMax)
			}
			close(lock)
			if got := <-stalled; got[0].Decision != claim.Granted {
				t.Errorf("the stalled claim got %+v, want GRANTED", got[0])
			}
		})
	}
}
