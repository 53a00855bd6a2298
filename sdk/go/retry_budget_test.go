package warifu

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
)

// budgetTokens is the number of retries that an idle client may make; see RetryPolicy.
const budgetTokens = 10

func TestCompletionBackoffDoublesAndFitsInTheLease(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		round                 int
		spread                float64       // the jitter, from 0 to 1
		retryAfter, leaseLeft time.Duration // the server's delay, and the time left of the lease
		want                  time.Duration // 0: no further round
	}{
		// The backoff is 2s and doubles up to 8s. A spread of 0 halves it.
		{0, 0, 0, time.Hour, completeBackoff / 2},
		{0, 1, 0, time.Hour, completeBackoff},
		{1, 1, 0, time.Hour, 2 * completeBackoff},
		{2, 0, 0, time.Hour, 2 * completeBackoff},
		{2, 1, 0, time.Hour, completeBackoffMax},
		{1 << 40, 1, 0, time.Hour, completeBackoffMax},
		{9, 1, 0, 6 * time.Second, 3 * time.Second},    // at most half of the time left
		{9, 0, 0, time.Second, 500 * time.Millisecond}, // but at least 1s before the spread
		{9, 1, 0, time.Second, 0},
		{0, 0, time.Minute, time.Hour, time.Minute},
		{0, 0, time.Minute, time.Minute, 0},
		{0, 0, 0, -time.Second, 0},
	} {
		got, ok := nextRoundDelay(tt.round, tt.spread, tt.retryAfter, tt.leaseLeft)
		if ok != (tt.want > 0) || ok && got != tt.want {
			t.Errorf("round %d, spread %v, retry after %s, lease left %s: delay %s, %v; want %s", tt.round, tt.spread, tt.retryAfter, tt.leaseLeft, got, ok, tt.want)
		}
	}
}

// outageCounter wraps the fake, and counts the claims and completions sent during an outage.
type outageCounter struct {
	*fakeServer
	mu          sync.Mutex
	down        bool
	asked       int // Do calls made during the outage
	first, more int // first sends and resends during the outage
	completions int // the first sends that were completions
	sent        map[string]bool
}

func (o *outageCounter) BatchClaim(ctx context.Context, r *warifuv1.BatchClaimRequest) (*warifuv1.BatchClaimResponse, error) {
	o.count(len(r.GetItems()), func(i int) string { return "claim " + r.GetItems()[i].GetEventId() })
	return o.fakeServer.BatchClaim(ctx, r)
}

func (o *outageCounter) BatchComplete(ctx context.Context, r *warifuv1.BatchCompleteRequest) (*warifuv1.BatchCompleteResponse, error) {
	o.count(len(r.GetItems()), func(i int) string { return "complete " + r.GetItems()[i].GetEventId() })
	return o.fakeServer.BatchComplete(ctx, r)
}

func (o *outageCounter) count(n int, key func(int) string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for i := range n {
		switch k := key(i); {
		case !o.sent[k]:
			o.sent[k] = true
			if o.down {
				o.first++
			}
			if o.down && strings.HasPrefix(k, "complete") {
				o.completions++
			}
		case o.down:
			o.more++
		}
	}
}

// In an outage of 30 s, the retry budget limits sends to 1.2 for each call, and the circuit breaker
// keeps most claims from being sent at all. Calls succeed again once the outage ends.
func TestRetriesAddLittleLoadDuringAnOutage(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(context.Context) error{
		"refuses at once": func(context.Context) error { return connect.NewError(connect.CodeUnavailable, "down") },
		"hangs": func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		},
	} {
		for _, rate := range []int{8, 100} {
			t.Run(name+" at "+strconv.Itoa(rate)+" per second", func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) { testLoadDuringOutage(t, fail, rate) })
			})
		}
	}
}

// testLoadDuringOutage calls Do rate times a second: before, during and after an outage.
func testLoadDuringOutage(t *testing.T, fail func(context.Context) error, rate int) {
	t.Helper()
	o := &outageCounter{sent: map[string]bool{}}
	c, f := newClientAndWrappedFake(t, func(f *fakeServer) warifuv1connect.ClaimServiceHandler { o.fakeServer = f; return o })
	f.beforeRPC = func(ctx context.Context, _ string) error {
		o.mu.Lock()
		down := o.down
		o.mu.Unlock()
		if down {
			return fail(ctx)
		}
		return nil
	}
	n := 0
	// work starts new events for the given time, and returns how many of them failed.
	work := func(length time.Duration) (failed int) {
		var (
			events sync.WaitGroup
			mu     sync.Mutex
		)
		for range int(length.Seconds()) * rate {
			time.Sleep(time.Second / time.Duration(rate))
			n++
			e := event(strconv.Itoa(n))
			o.mu.Lock()
			if o.down {
				o.asked++
			}
			o.mu.Unlock()
			events.Go(func() {
				_, err := c.Do(t.Context(), e, func(context.Context, Grant) (Completion, error) {
					time.Sleep(time.Second) // so that some completions fall into the outage
					return Completion{}, nil
				})
				mu.Lock()
				defer mu.Unlock()
				if err != nil && !errors.Is(err, ErrUnavailable) {
					t.Errorf("Do = %v, want success or ErrUnavailable", err)
				}
				if err != nil {
					failed++
				}
			})
		}
		events.Wait()
		return failed
	}
	setDown := func(down bool) {
		o.mu.Lock()
		o.down = down
		o.mu.Unlock()
	}
	if failed := work(10 * time.Second); failed != 0 {
		t.Errorf("%d calls failed before the outage, want 0", failed)
	}
	time.AfterFunc(time.Second/2, func() { setDown(true) })
	time.AfterFunc(30*time.Second+time.Second/2, func() { setDown(false) })
	work(32 * time.Second)
	// The items are the claims and completions that the client had to send during the outage.
	items := o.asked + o.completions
	t.Logf("of %d items %d were sent %d times", items, o.first, o.first+o.more)
	if most := 1.2 * float64(items); float64(o.first+o.more) > most || o.more == 0 {
		t.Errorf("of %d items, %d were sent, %d times in all; want some resends and at most %.0f sends", items, o.first, o.first+o.more, most)
	}
	if claims := o.first - o.completions; claims > items/3 {
		t.Errorf("%d claims were sent during the outage, want at most a third of all items", claims)
	}
	if failed := work(5 * time.Second); failed != 0 {
		t.Errorf("%d calls failed after the outage, want 0", failed)
	}
	if n := c.requests.conn.Breaker.Opened(); n != 1 {
		t.Errorf("the circuit breaker opened %d times, want 1", n)
	}
}
