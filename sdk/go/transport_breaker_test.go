package warifu

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// outageKinds returns functions that each start one kind of outage.
func outageKinds(t *testing.T) map[string]func(*fakeServer) {
	t.Helper()
	hangs := func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() }
	return map[string]func(*fakeServer){
		"refuses at once": (*fakeServer).startOutage,
		"hangs":           func(f *fakeServer) { f.setBeforeRPC(hangs) },
		"store unavailable": func(f *fakeServer) {
			f.setBeforeRPC(func(context.Context, string) error { return storeUnavailableError(t, true) })
		},
	}
}

// Once the circuit breaker is open, claims immediately fail open (run unprotected, without a grant)
// or fail closed, and only a few probes are sent. The first response closes the breaker.
func TestOpenBreakerDecidesClaimsWithoutSendingThem(t *testing.T) {
	t.Parallel()
	for name, startOutage := range outageKinds(t) {
		for _, failOpen := range []bool{false, true} {
			t.Run(name+", open "+strconv.FormatBool(failOpen), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					c, f := newFailOpenClient(t)
					if !failOpen {
						f.setPolicy("2", serverClosed)
						time.Sleep(fakeRefresh)
						synctest.Wait()
					}
					startOutage(f)
					// The first 15s open the breaker. Of the 600 claims in the next minute, only probes are sent.
					claimDuringOutage(t, c, "a", 15*time.Second, timeoutDefault*2, failOpen)
					before := f.rpcCount("BatchClaim")
					slow := claimDuringOutage(t, c, "b", time.Minute, 0, failOpen)
					if sent := f.rpcCount("BatchClaim") - before; sent > 90 || sent < 20 || slow > sent {
						t.Errorf("%d claims were sent in a minute and %d had to wait, want 20 to 90 probes and no other waits", sent, slow)
					}
					f.endOutage()
					time.Sleep(2 * time.Second)
					_, _ = c.Claim(t.Context(), event("probe")) // its response closes the breaker
					if a, err := c.Claim(t.Context(), event("back")); err != nil || a.Decision != Granted {
						t.Errorf("Claim after the outage = %+v, %v; want Granted", a, err)
					}
				})
			})
		}
	}
}

// claimDuringOutage claims ten times a second, checks each outcome, and returns how many claims
// had to wait. If latencyMax is 0, it expects an open breaker instead of checking the latency.
func claimDuringOutage(t *testing.T, c *Client, prefix string, length, latencyMax time.Duration, failOpen bool) (slow int) {
	t.Helper()
	var (
		mu  sync.Mutex
		all sync.WaitGroup
	)
	for i := range int(length / (100 * time.Millisecond)) {
		time.Sleep(100 * time.Millisecond)
		all.Go(func() {
			start := time.Now()
			a, err := c.Claim(t.Context(), event(prefix+strconv.Itoa(i)))
			took := time.Since(start)
			e, _ := errors.AsType[*Error](err)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case failOpen && (err != nil || a.Decision != Unprotected), !failOpen && (!errors.Is(err, ErrUnavailable) || e.OnUnavailable != FailClosed):
				t.Errorf("Claim = %+v, %v; want fail open = %t (Unprotected, or else ErrUnavailable)", a, err, failOpen)
			case latencyMax == 0 && !failOpen && took == 0 && e.Code == "" && (e.RetryAfter <= 0 || e.RetryAfter > 3*time.Second || !e.NotApplied):
				t.Errorf("error of an unsent claim = %+v, want it not applied, with a RetryAfter of at most 3s", e)
			}
			if took > 0 {
				slow++
			}
			if latencyMax > 0 && took > latencyMax {
				t.Errorf("a claim took %s, want at most %s", took, latencyMax)
			}
		})
	}
	all.Wait()
	return slow
}

// Completions, extensions, releases and lookups are always sent. A successful completion closes
// the breaker, but a lookup does not, because it does not show that writes work.
func TestOpenBreakerBlocksOnlyClaims(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailOpenClient(t)
		g, err := c.Claim(t.Context(), event("e"), WithLease(time.Hour))
		other, err2 := c.Claim(t.Context(), event("other"), WithLease(time.Hour))
		if err := errors.Join(err, err2); err != nil {
			t.Fatal(err)
		}
		f.startOutage()
		for i := range 100 {
			_, _ = c.Claim(t.Context(), event(strconv.Itoa(i))) // unprotected
			time.Sleep(50 * time.Millisecond)
		}
		if !c.requests.conn.Breaker.Away() {
			t.Fatal("the breaker did not open")
		}
		for what, call := range map[string]func() error{
			"BatchComplete": func() error { return c.Complete(t.Context(), g.Grant, Completion{}) },
			"Extend":        func() error { return errOf(c.Extend(t.Context(), g.Grant, 0)) },
			"Release":       func() error { return c.Release(t.Context(), other.Grant) },
			"Lookup":        func() error { return errOf(c.Lookup(t.Context(), "billing", "e")) },
		} {
			if before := f.rpcCount(what); !errors.Is(call(), ErrUnavailable) || f.rpcCount(what) != before+1 {
				t.Errorf("%s: want one request and ErrUnavailable while the breaker is open", what)
			}
		}
		f.endOutage()
		if _, err := c.Lookup(t.Context(), "billing", "e"); err != nil || !c.requests.conn.Breaker.Away() {
			t.Errorf("Lookup = %v, want success with the breaker still open", err)
		}
		if err := c.Complete(t.Context(), g.Grant, Completion{}); err != nil || c.requests.conn.Breaker.Away() {
			t.Errorf("Complete = %v, want success that closes the breaker", err)
		}
	})
}

// A refusal or an overload shows that the server works. A row's failsOpen marks an outage error. Each
// error is tried for a whole request and for one item.
func TestOnlyOutageErrorsOpenTheBreaker(t *testing.T) {
	t.Parallel()
	for _, row := range claimErrorCases(t) {
		for _, item := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				c, f := newFailOpenClient(t)
				info := &warifuv1.ErrorInfo{Reason: row.reason, NotApplied: true}
				if item {
					f.failItem = func(string) *warifuv1.ItemError { return &warifuv1.ItemError{Code: row.code.String(), Info: info} }
				} else {
					f.setBeforeRPC(func(context.Context, string) error { return rpcError(t, row.code, info) })
				}
				for i := range 50 {
					_, _ = c.Claim(t.Context(), event(strconv.Itoa(i))) // fails with the row's error
					time.Sleep(50 * time.Millisecond)
				}
				if c.requests.conn.Breaker.Away() != row.failsOpen {
					t.Errorf("%v, item %v: breaker open = %v, want %v", row, item, c.requests.conn.Breaker.Away(), row.failsOpen)
				}
				f.failItem = nil
				f.endOutage()
			})
		}
	}
}

// Nine of the ten claims in each batch fail with an outage error. If such a batch counted as a failed
// request, the breaker would open after about a second.
func TestOneSuccessfulItemInABatchKeepsTheBreakerClosed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const batches, batchSize, latency = 50, 10, 100 * time.Millisecond
		c, f := newClientAndFake(t, WithRetry(RetryPolicy{Tries: 1}), WithBatching(Batching{Senders: 1}))
		f.setBeforeRPC(func(ctx context.Context, _ string) error { return backoff.Sleep(ctx, latency) })
		f.failItem = func(id string) *warifuv1.ItemError {
			if id == "0" {
				return nil
			}
			return itemError(warifuv1.Reason_REASON_STORE_UNAVAILABLE, connect.CodeUnavailable, "")
		}
		var all sync.WaitGroup
		var failed atomic.Int64
		startClaim := func(i int) {
			all.Go(func() {
				if _, err := c.Claim(t.Context(), event(strconv.Itoa(i))); err != nil {
					failed.Add(1)
				}
			})
		}
		// A single claim occupies the only sender. Each group of ten then starts halfway through the
		// previous request, in virtual time, so the whole group is queued before the sender is free.
		startClaim(0)
		time.Sleep(latency / 2)
		for range batches {
			for i := range batchSize {
				startClaim(i)
			}
			time.Sleep(latency)
		}
		all.Wait()
		if n := c.requests.conn.Breaker.Opened(); n != 0 {
			t.Fatalf("the breaker opened %d times, want 0, because every batch had a successful item", n)
		}
		if got, want := failed.Load(), int64(batches*(batchSize-1)); got != want {
			t.Errorf("%d claims failed, want %d: all but one of each batch", got, want)
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		if want := append([]int{1}, slices.Repeat([]int{batchSize}, batches)...); !slices.Equal(f.mu.batchSizes, want) {
			t.Errorf("batch sizes = %v, want 1 and then %d batches of %d", f.mu.batchSizes, batches, batchSize)
		}
	})
}

func TestRetriesEndByTheCallersDeadline(t *testing.T) {
	t.Parallel()
	retryLater := unavailableWithRetryAfter(t, 300*time.Millisecond)
	for name, fail := range map[string]func(context.Context, string) error{
		"hangs":           func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() },
		"refuses at once": func(context.Context, string) error { return connect.NewError(connect.CodeUnavailable, "down") },
		"asks to wait":    func(context.Context, string) error { return retryLater },
		"is slow": func(ctx context.Context, _ string) error {
			_ = backoff.Sleep(ctx, 400*time.Millisecond)
			return retryLater
		},
	} {
		for op, call := range map[string]func(context.Context, *Client, Grant) error{
			"claim": func(ctx context.Context, c *Client, _ Grant) error { return errOf(c.Claim(ctx, event("x"))) },
			"waiting claim": func(ctx context.Context, c *Client, _ Grant) error {
				return errOf(c.Claim(ctx, event("y"), WithWait(time.Minute/2)))
			},
			"complete": func(ctx context.Context, c *Client, g Grant) error { return c.Complete(ctx, g, Completion{}) },
			"extend":   func(ctx context.Context, c *Client, g Grant) error { return errOf(c.Extend(ctx, g, 0)) },
			"release":  func(ctx context.Context, c *Client, g Grant) error { return c.Release(ctx, g) },
			"lookup":   func(ctx context.Context, c *Client, _ Grant) error { return errOf(c.Lookup(ctx, "billing", "e")) },
		} {
			t.Run(op+", "+name, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					c, f := newClientAndFake(t, WithRetry(RetryPolicy{Tries: 10}), WithTimeout(700*time.Millisecond), WithHedging(50*time.Millisecond))
					a, err := c.Claim(t.Context(), event("e"))
					if err != nil {
						t.Fatal(err)
					}
					f.setBeforeRPC(fail)
					for _, timeout := range []time.Duration{time.Millisecond, 350 * time.Millisecond, time.Second, 3 * time.Second} {
						ctx, cancel := context.WithTimeout(t.Context(), timeout)
						start := time.Now()
						if err := call(ctx, c, a.Grant); !errors.Is(err, ErrUnavailable) {
							t.Errorf("call = %v, want ErrUnavailable", err)
						}
						if took := time.Since(start); took > timeout {
							t.Errorf("the call took %s, want at most its timeout of %s", took, timeout)
						}
						cancel()
					}
					f.endOutage()
				})
			})
		}
	}
}

func unavailableWithRetryAfter(t *testing.T, after time.Duration) error {
	t.Helper()
	return rpcError(t, connect.CodeUnavailable, &warifuv1.ErrorInfo{
		Reason: warifuv1.Reason_REASON_STORE_UNAVAILABLE, NotApplied: true, RetryAfter: durationOf(after),
	})
}
