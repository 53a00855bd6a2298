package batch

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/retry"
	"github.com/warifu/warifu/sdk/go/internal/transport"
)

const senders = 2

type reply = *warifuv1.BatchClaimResult

// newBatcher returns a batcher whose requests call serve and then succeed.
func newBatcher(t *testing.T, adaptive bool, serve func()) *Batcher[int, reply] {
	t.Helper()
	conn, err := transport.New(&transport.Config{URL: "http://127.0.0.1:1", Timeout: time.Minute, OnResponse: func() {}})
	if err != nil {
		t.Fatal(err)
	}
	cfg := &Config{
		Conn: conn, Retrier: retry.New(retry.Policy{Tries: 1}, conn, nil), ItemsMax: 500, Senders: senders, Adaptive: adaptive,
		Callers: func() int64 { return 1 }, Background: &sync.WaitGroup{},
	}
	t.Cleanup(conn.Close)
	t.Cleanup(cfg.Background.Wait)
	return New(cfg, transport.OpClaim, func(_ context.Context, calls []*Call[int, reply]) ([]reply, error) {
		serve()
		return make([]reply, len(calls)), nil
	})
}

// After a streak of slow responses, a batcher assumes a distant server, and sends more calls at once.
func TestStreakOfSlowResponsesAllowsMoreRequestsInFlight(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		explicit   bool  // the application set the number of senders
		fast, slow int   // earlier responses, in this order
		want       int64 // requests in flight
	}{
		"far":            {slow: slowStreakFirst, want: eagerCallsMax},
		"not known yet":  {slow: slowStreakFirst - 1, want: senders},
		"near but busy":  {fast: 1, slow: slowStreakFirst, want: senders},
		"moved far away": {fast: 1, slow: slowStreakLater, want: eagerCallsMax},
		"explicit limit": {explicit: true, slow: slowStreakFirst, want: senders},
	} {
		synctest.Test(t, func(t *testing.T) {
			var requests, inFlight atomic.Int64
			b := newBatcher(t, !row.explicit, func() {
				if requests.Add(1) > int64(row.fast) {
					inFlight.Add(1)
					defer inFlight.Add(-1)
					time.Sleep(farLatency)
				}
			})
			claim := func() {
				if failure := b.Do(t.Context(), b.Get()); failure != nil {
					t.Errorf("%s: Do = %+v, want success", name, failure)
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
				t.Errorf("%s: %d requests, want the waiting calls to share one more", name, got)
			}
		})
	}
}
