package warifu

import (
	"context"
	"errors"
	"slices"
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

// failures are n errors of one kind that the budget is asked about.
func failures(n int, op, code string) []*Error {
	es := make([]*Error, n)
	for i := range es {
		es[i] = &Error{Op: op, Code: code, retryable: true}
	}
	return es
}

func granted(es []*Error) (n int) {
	for _, e := range es {
		if e.retryable {
			n++
		}
	}
	return n
}

func TestBudgetCountsItems(t *testing.T) {
	t.Parallel()
	const plain = "unavailable"
	for _, tt := range []struct {
		name      string
		succeeded int           // at the beginning
		idle      time.Duration // after that
		failed    []*Error
		want      int // of them are sent again
	}{
		{"one request of many claims", 0, 0, failures(500, opClaim, plain), 10},
		{"time-outs cost more", 0, 0, failures(500, opClaim, codeTimeout), 5},
		{"completions have a reserve", 0, 0, failures(500, opComplete, plain), 15},
		{"completions that timed out", 0, 0, failures(500, opComplete, codeTimeout), 7},
		{"claims leave completions theirs", 0, 0, append(failures(500, opClaim, plain), failures(500, opComplete, plain)...), 15},
		{"releases have none", 0, 0, failures(500, opRelease, plain), 10},
		{"extensions have none", 0, 0, failures(500, opExtend, plain), 10},
		{"what is not to be sent again costs nothing", 0, 0, append([]*Error{{Op: opClaim}, {Op: opClaim}}, failures(10, opClaim, plain)...), 10},
		{"successes earn a tenth", 1000, 0, failures(500, opClaim, plain), 110},
		{"and half of that for completions", 1000, 0, failures(500, opComplete, plain), 110 + 55},
		{"earnings fade", 1000, budgetDecay, failures(500, opClaim, plain), 10 + 36}, // 100/e
		{"to what everybody has", 1000, time.Hour, failures(500, opClaim, plain), 10},
		{"a clock that steps back changes nothing", 1000, -time.Hour, failures(500, opClaim, plain), 110},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			b, now := newBudgetState(), time.Unix(1e9, 0)
			b.record(now, tt.succeeded, nil)
			b.record(now.Add(tt.idle), 0, tt.failed)
			if got := granted(tt.failed); got != tt.want {
				t.Errorf("%d are sent again, want %d", got, tt.want)
			}
		})
	}
}

// Spent tokens come back with successes; those of the reserve, slowly, with time.
func TestBudgetRefills(t *testing.T) {
	t.Parallel()
	b, now := newBudgetState(), time.Unix(1e9, 0)
	ask := func(op string, failed, succeeded int) int {
		es := failures(failed, op, "")
		b.record(now, succeeded, es)
		return granted(es)
	}
	ask(opComplete, 500, 0)
	now = now.Add(time.Hour)
	if ask(opClaim, 1, 0) != 0 {
		t.Error("time filled the budget")
	}
	if got := ask(opComplete, 20, 0); got != budgetTokens*reserveFraction {
		t.Errorf("an hour brought back %d completions of the reserve", got)
	}
	if got := ask(opClaim, 2, 11); got != 1 { // 11, because tenths do not add up to 1
		t.Errorf("11 successes earned %d resends, want 1", got)
	}
	ask(opComplete, 20, 0)
	now = now.Add(11 * time.Second)
	if got := ask(opComplete, 20, 0); got != 1 {
		t.Errorf("11 s brought back %d completions, want 1", got)
	}
}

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
	if n := c.breaker.Opened(); n != 1 {
		t.Errorf("the circuit breaker opened %d times, want 1", n)
	}
}

func TestOneWaveOfTimeoutsIsRetriedForFree(t *testing.T) {
	t.Parallel()
	b, start := newBudgetState(), time.Unix(1e9, 0)
	b.waveLength = 5 * time.Second
	for _, step := range []struct{ ms, succeeded, retried int }{{0, 0, 40}, {499, 0, 40}, {500, 0, 5}, {4999, 1, 40}, {5000, 0, 0}, {19_999, 0, 0}, {20_000, 0, 40}} {
		calls, retried := make([]*Error, 40), 0
		for i := range calls {
			calls[i] = &Error{Op: opClaim, Code: codeTimeout, retryable: true}
		}
		b.record(start.Add(time.Duration(step.ms)*time.Millisecond), step.succeeded, calls)
		for _, e := range calls {
			if e.retryable {
				retried++
			}
		}
		if retried != step.retried {
			t.Errorf("after %d ms: %d retries, want %d", step.ms, retried, step.retried)
		}
	}
}

func TestQuietClientCanRetryAgainLongAfterAnOutage(t *testing.T) {
	t.Parallel()
	b, now := newBudgetState(), time.Unix(1e9, 0)
	b.waveLength = 5 * time.Second
	retried := func(n int, failure Error) (count int) {
		for range n {
			e := failure
			e.Op, e.retryable = opClaim, true
			if b.record(now, 0, []*Error{&e}); e.retryable {
				count++
			}
		}
		return count
	}
	refused, connectionLost := Error{NotApplied: true}, Error{}
	got := []int{retried(20, refused)}
	now = now.Add(time.Hour)
	got = append(got, retried(20, refused)) // the outage may still last
	now = now.Add(time.Hour)
	b.record(now, 1, nil)
	got = append(got, retried(20, refused), retried(20, connectionLost))
	if want := []int{10, 0, 10, 20}; !slices.Equal(got, want) {
		t.Errorf("retries: %v, want %v", got, want)
	}
}
