package warifu

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/internal/backoff"
)

// silences are the ways in which nobody answers.
func silences(t *testing.T) map[string]func(*fake) {
	t.Helper()
	hangs := func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() }
	return map[string]func(*fake){
		"refuses at once": (*fake).down,
		"hangs":           func(f *fake) { f.fail(hangs) },
		"store away":      func(f *fake) { f.fail(func(context.Context, string) error { return unavailable(t, true) }) },
	}
}

// Once it is known that nobody answers, claims are answered at once, as the policy
// says, almost none are sent, and the first answer ends that.
func TestClaimsDoNotWaitForWhoIsAway(t *testing.T) {
	t.Parallel()
	for name, silence := range silences(t) {
		for _, open := range []bool{false, true} {
			t.Run(name+", open "+strconv.FormatBool(open), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					c, f := failingOpen(t)
					if !open {
						f.declare("2", serverClosed)
						time.Sleep(fakeRefresh)
						synctest.Wait()
					}
					silence(f)
					work(t, c, "a", 15*time.Second, timeoutDefault*2, open)
					before := f.rpcs("BatchClaim")
					slow := work(t, c, "b", time.Minute, 0, open)
					if sent := f.rpcs("BatchClaim") - before; sent > 90 || sent < 20 || slow > sent {
						t.Errorf("%d claims were sent in a minute, and %d had to wait", sent, slow)
					}
					f.up()
					time.Sleep(2 * time.Second)
					_, _ = c.Claim(t.Context(), event("probe")) // the answer is what counts
					if a, err := c.Claim(t.Context(), event("back")); err != nil || a.Decision != Granted {
						t.Errorf("%+v, %v", a, err)
					}
				})
			})
		}
	}
}

// work claims ten times a second and returns how many took longer than at once.
func work(t *testing.T, c *Client, prefix string, length, most time.Duration, open bool) (slow int) {
	t.Helper()
	var (
		mu  sync.Mutex
		all sync.WaitGroup
	)
	for i := range int(length / (100 * time.Millisecond)) {
		time.Sleep(100 * time.Millisecond)
		all.Go(func() {
			began := time.Now()
			a, err := c.Claim(t.Context(), event(prefix+strconv.Itoa(i)))
			took := time.Since(began)
			e, _ := errors.AsType[*Error](err)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case open && (err != nil || a.Decision != Unprotected), !open && (!errors.Is(err, ErrUnavailable) || e.OnUnavailable != FailClosed):
				t.Errorf("%+v, %v", a, err)
			case most == 0 && !open && took == 0 && e.Code == "" && (e.RetryAfter <= 0 || e.RetryAfter > 3*time.Second || !e.NotApplied):
				t.Errorf("a claim that was not sent: %+v", e)
			}
			if took > 0 {
				slow++
			}
			if most > 0 && took > most {
				t.Errorf("a claim took %s", took)
			}
		})
	}
	all.Wait()
	return slow
}

// What comes after the effect always asks.
func TestCompletionsAskWhoIsAway(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := failingOpen(t)
		g, err := c.Claim(t.Context(), event("e"), WithLease(time.Hour))
		other, err2 := c.Claim(t.Context(), event("other"), WithLease(time.Hour))
		if err := errors.Join(err, err2); err != nil {
			t.Fatal(err)
		}
		f.down()
		for i := range 100 {
			_, _ = c.Claim(t.Context(), event(strconv.Itoa(i))) // unprotected
			time.Sleep(50 * time.Millisecond)
		}
		if !c.requests.conn.Breaker.Away() {
			t.Fatal("nobody is away")
		}
		for what, call := range map[string]func() error{
			"BatchComplete": func() error { return c.Complete(t.Context(), g.Grant, Completion{}) },
			"Extend":        func() error { return second(c.Extend(t.Context(), g.Grant, 0)) },
			"Release":       func() error { return c.Release(t.Context(), other.Grant) },
			"Lookup":        func() error { return second(c.Lookup(t.Context(), "billing", "e")) },
		} {
			if before := f.rpcs(what); !errors.Is(call(), ErrUnavailable) || f.rpcs(what) != before+1 {
				t.Errorf("%s did not ask", what)
			}
		}
		f.up()
		if _, err := c.Lookup(t.Context(), "billing", "e"); err != nil || !c.requests.conn.Breaker.Away() {
			t.Errorf("a read says that all is well: %v", err)
		}
		if err := c.Complete(t.Context(), g.Grant, Completion{}); err != nil || c.requests.conn.Breaker.Away() {
			t.Errorf("a completion that is answered says nothing: %v", err)
		}
	})
}

// Refusals and overload are answers.
func TestWhatIsAnAnswer(t *testing.T) {
	t.Parallel()
	for _, row := range askedTable(t) {
		for _, item := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				c, f := failingOpen(t)
				info := &warifuv1.ErrorInfo{Reason: row.reason, NotApplied: true}
				if item {
					f.item = func(string) *warifuv1.ItemError { return &warifuv1.ItemError{Code: row.code.String(), Info: info} }
				} else {
					f.fail(func(context.Context, string) error { return rpcError(t, row.code, info) })
				}
				for i := range 50 {
					_, _ = c.Claim(t.Context(), event(strconv.Itoa(i))) // as the row says
					time.Sleep(50 * time.Millisecond)
				}
				if c.requests.conn.Breaker.Away() != row.open {
					t.Errorf("%v, item %v: away %v", row, item, c.requests.conn.Breaker.Away())
				}
				f.item = nil
				f.up()
			})
		}
	}
}

// One item that is answered is an answer, and so is the store's silence about some.
func TestSomeItemsAreAnAnswer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := setup(t, WithRetry(RetryPolicy{Tries: 1}), WithBatching(Batching{Senders: 1}))
		f.item = func(id string) *warifuv1.ItemError {
			if id == "0" {
				return nil
			}
			return itemError(warifuv1.Reason_REASON_STORE_UNAVAILABLE, connect.CodeUnavailable, "")
		}
		for range 50 {
			var all sync.WaitGroup
			for i := range 10 {
				all.Go(func() { _, _ = c.Claim(t.Context(), event(strconv.Itoa(i))) })
			}
			all.Wait()
			time.Sleep(50 * time.Millisecond)
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		if c.requests.conn.Breaker.Away() && f.mu.batches[len(f.mu.batches)-1] == 10 {
			t.Error("the store is away although it answers")
		}
	})
}

// A call's tries together are over when its caller's time is.
func TestTriesEndWithTheDeadline(t *testing.T) {
	t.Parallel()
	patient := rpcErrorAfter(t, 300*time.Millisecond)
	for name, fail := range map[string]func(context.Context, string) error{
		"hangs":           func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() },
		"refuses at once": func(context.Context, string) error { return connect.NewError(connect.CodeUnavailable, "down") },
		"asks to wait":    func(context.Context, string) error { return patient },
		"is slow": func(ctx context.Context, _ string) error {
			_ = backoff.Sleep(ctx, 400*time.Millisecond)
			return patient
		},
	} {
		for op, call := range map[string]func(context.Context, *Client, Grant) error{
			"claim": func(ctx context.Context, c *Client, _ Grant) error { return second(c.Claim(ctx, event("x"))) },
			"lone": func(ctx context.Context, c *Client, _ Grant) error {
				return second(c.Claim(ctx, event("y"), WithWait(time.Minute/2)))
			},
			"complete": func(ctx context.Context, c *Client, g Grant) error { return c.Complete(ctx, g, Completion{}) },
			"extend":   func(ctx context.Context, c *Client, g Grant) error { return second(c.Extend(ctx, g, 0)) },
			"release":  func(ctx context.Context, c *Client, g Grant) error { return c.Release(ctx, g) },
			"lookup":   func(ctx context.Context, c *Client, _ Grant) error { return second(c.Lookup(ctx, "billing", "e")) },
		} {
			t.Run(op+", "+name, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					c, f := setup(t, WithRetry(RetryPolicy{Tries: 10}), WithTimeout(700*time.Millisecond), WithHedging(50*time.Millisecond))
					a, err := c.Claim(t.Context(), event("e"))
					if err != nil {
						t.Fatal(err)
					}
					f.fail(fail)
					for _, most := range []time.Duration{time.Millisecond, 350 * time.Millisecond, time.Second, 3 * time.Second} {
						ctx, cancel := context.WithTimeout(t.Context(), most)
						began := time.Now()
						if err := call(ctx, c, a.Grant); !errors.Is(err, ErrUnavailable) {
							t.Errorf("error: %v", err)
						}
						if took := time.Since(began); took > most {
							t.Errorf("%s where %s were left", took, most)
						}
						cancel()
					}
					f.up()
				})
			})
		}
	}
}

func rpcErrorAfter(t *testing.T, after time.Duration) error {
	t.Helper()
	return rpcError(t, connect.CodeUnavailable, &warifuv1.ErrorInfo{
		Reason: warifuv1.Reason_REASON_STORE_UNAVAILABLE, NotApplied: true, RetryAfter: durationOf(after),
	})
}
