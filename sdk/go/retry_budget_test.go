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

// budgetTokens is the balance of an idle client; see RetryPolicy.
const budgetTokens = 10

func TestRoundsOfACompletion(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		round       int
		spread      float64
		asked, left time.Duration
		want        time.Duration // 0: no further round
	}{
		{0, 0, 0, time.Hour, completeBackoff / 2},
		{0, 1, 0, time.Hour, completeBackoff},
		{1, 1, 0, time.Hour, 2 * completeBackoff},
		{2, 0, 0, time.Hour, 2 * completeBackoff},
		{2, 1, 0, time.Hour, completeBackoffMax},
		{1 << 40, 1, 0, time.Hour, completeBackoffMax},
		{9, 1, 0, 6 * time.Second, 3 * time.Second}, // the end of the lease is not slept through
		{9, 0, 0, time.Second, 500 * time.Millisecond},
		{9, 1, 0, time.Second, 0},
		{0, 0, time.Minute, time.Hour, time.Minute},
		{0, 0, time.Minute, time.Minute, 0},
		{0, 0, 0, -time.Second, 0},
	} {
		got, ok := nextRoundDelay(tt.round, tt.spread, tt.asked, tt.left)
		if ok != (tt.want > 0) || ok && got != tt.want {
			t.Errorf("round %d, spread %v, asked %s, left %s: %s, %v, want %s", tt.round, tt.spread, tt.asked, tt.left, got, ok, tt.want)
		}
	}
}

// outage counts the items that are sent while nobody answers.
type outage struct {
	*fake
	mu          sync.Mutex
	down        bool
	asked       int // calls that were made while nobody answers
	first, more int
	completions int // of first
	sent        map[string]bool
}

func (o *outage) BatchClaim(ctx context.Context, r *warifuv1.BatchClaimRequest) (*warifuv1.BatchClaimResponse, error) {
	o.count(len(r.GetItems()), func(i int) string { return "claim " + r.GetItems()[i].GetEventId() })
	return o.fake.BatchClaim(ctx, r)
}

func (o *outage) BatchComplete(ctx context.Context, r *warifuv1.BatchCompleteRequest) (*warifuv1.BatchCompleteResponse, error) {
	o.count(len(r.GetItems()), func(i int) string { return "complete " + r.GetItems()[i].GetEventId() })
	return o.fake.BatchComplete(ctx, r)
}

func (o *outage) count(n int, key func(int) string) {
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

// In an outage of 30 s items are sent at most 1.2 times as often as they are
// asked for, however the server fails, and far less often once it is known that
// nobody answers; afterwards all is well at once.
func TestAnOutageIsNotMadeWorse(t *testing.T) {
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
				synctest.Test(t, func(t *testing.T) { outlast(t, fail, rate) })
			})
		}
	}
}

func outlast(t *testing.T, fail func(context.Context) error, rate int) {
	t.Helper()
	o := &outage{sent: map[string]bool{}}
	c, f := setupAs(t, func(f *fake) warifuv1connect.ClaimServiceHandler { o.fake = f; return o })
	f.before = func(ctx context.Context, _ string) error {
		o.mu.Lock()
		down := o.down
		o.mu.Unlock()
		if down {
			return fail(ctx)
		}
		return nil
	}
	n := 0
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
					time.Sleep(time.Second) // so that some complete into the outage
					return Completion{}, nil
				})
				mu.Lock()
				defer mu.Unlock()
				if err != nil && !errors.Is(err, ErrUnavailable) {
					t.Error(err)
				}
				if err != nil {
					failed++
				}
			})
		}
		events.Wait()
		return failed
	}
	set := func(down bool) {
		o.mu.Lock()
		o.down = down
		o.mu.Unlock()
	}
	if failed := work(10 * time.Second); failed != 0 {
		t.Errorf("%d failed before", failed)
	}
	time.AfterFunc(time.Second/2, func() { set(true) }) // completions of the last second among others
	time.AfterFunc(30*time.Second+time.Second/2, func() { set(false) })
	work(32 * time.Second)
	asked := o.asked + o.completions
	t.Logf("of %d items %d were sent %d times", asked, o.first, o.first+o.more)
	if most := 1.2 * float64(asked); float64(o.first+o.more) > most || o.more == 0 {
		t.Errorf("of %d items %d were sent %d times, want more and at most %.0f", asked, o.first, o.first+o.more, most)
	}
	if claims := o.first - o.completions; claims > asked/3 {
		t.Errorf("%d claims were sent", claims)
	}
	if failed := work(5 * time.Second); failed != 0 {
		t.Errorf("%d failed after", failed)
	}
	if n := c.requests.conn.Breaker.Opened(); n != 1 {
		t.Errorf("the circuit breaker opened %d times, want 1", n)
	}
}
