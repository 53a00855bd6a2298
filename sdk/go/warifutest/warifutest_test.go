package warifutest_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func orderEvent(id string) warifu.Event { return warifu.Event{Consumer: "inventory", ID: id} }

func handlerReturning(body string) warifu.Handler {
	return func(context.Context, warifu.Grant) (warifu.Completion, error) {
		return warifu.Completion{Body: []byte(body)}, nil
	}
}

func TestDoRunsOnceThenReplaysAndRejectsChangedOrOldEvents(t *testing.T) {
	t.Parallel()
	srv := warifutest.NewServer(t)
	c := srv.Client()
	e := orderEvent("o-1")
	e.Digests = []warifu.Digest{{Scheme: "sha256/order.v1", Value: []byte("three")}}
	e.Time = srv.Clock.Now()
	r, err := c.Do(t.Context(), e, handlerReturning("shipped"))
	if err != nil || !r.Applied || !r.Accepted {
		t.Fatalf("first Do = %+v, %v; want it applied and accepted", r, err)
	}
	srv.Clock.Advance(24 * time.Hour)
	r, err = srv.Client().Do(t.Context(), e, handlerReturning("again"))
	if err != nil || !r.Replayed || string(r.Body) != "shipped" || !r.CompletedAt.Equal(srv.Clock.Now().Add(-24*time.Hour)) {
		t.Errorf("second Do = %+v, %v; want a replay of the first result and its completion time", r, err)
	}
	e.Digests[0].Value = []byte("four")
	if _, err = c.Do(t.Context(), e, handlerReturning("no")); !errors.Is(err, warifu.ErrMismatch) {
		t.Errorf("Do with another digest = %v, want ErrMismatch", err)
	}
	srv.Clock.Advance(30 * 24 * time.Hour)
	if _, err = c.Do(t.Context(), e, handlerReturning("no")); !errors.Is(err, warifu.ErrTooOld) {
		t.Errorf("Do a month later = %v, want ErrTooOld", err)
	}
}

// By default, another attempt takes over an expired lease. Under Hold, the event is in doubt instead:
// it gets no new grant, but its first attempt can still complete it.
func TestLeasesExpireByTheServersClock(t *testing.T) {
	t.Parallel()
	srv := warifutest.NewServer(t)
	srv.Consumer("payments", warifutest.Policy{Hold: true})
	c := srv.Client()
	for _, tt := range []struct {
		consumer string
		want     warifu.Decision
	}{{"inventory", warifu.Granted}, {"payments", warifu.InDoubt}} {
		e := warifu.Event{Consumer: tt.consumer, ID: "e"}
		start := time.Now()
		first, err := c.Claim(t.Context(), e)
		if err != nil || first.Decision != warifu.Granted {
			t.Fatalf("%s: first claim = %+v, %v; want Granted", tt.consumer, first, err)
		}
		if left := time.Until(first.Grant.LeaseUntil); left <= 29*time.Second-time.Since(start) || left > 30*time.Second {
			t.Errorf("%s: the lease ends in %s by the client's clock, want about 30s", tt.consumer, left)
		}
		busy, err := c.Claim(t.Context(), e)
		if err != nil || busy.Decision != warifu.InProgress || busy.RetryAfter <= 0 {
			t.Errorf("%s: second claim = %+v, %v; want InProgress with a retry delay", tt.consumer, busy, err)
		}
		srv.Clock.Advance(30 * time.Second) // the lease excludes its end instant
		next, err := c.Claim(t.Context(), e)
		if err != nil || next.Decision != tt.want {
			t.Errorf("%s: %+v, %v, want %s", tt.consumer, next, err, tt.want)
		}
		_, err = c.Extend(t.Context(), first.Grant, 0)
		if !errors.Is(err, warifu.ErrStale) {
			t.Errorf("%s: Extend of the expired grant = %v, want ErrStale", tt.consumer, err)
		}
		err = c.Complete(t.Context(), first.Grant, warifu.Completion{})
		if late := tt.want == warifu.InDoubt; late != (err == nil) || !late && !errors.Is(err, warifu.ErrStale) {
			t.Errorf("%s: late completion = %v, want success if in doubt and ErrStale after a takeover", tt.consumer, err)
		}
	}
}

func TestALostLeaseEndsTheHandlersContext(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		srv := warifutest.NewServer(t)
		c := srv.Client()
		_, err := c.Do(t.Context(), orderEvent("e"), func(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
			srv.Clock.Advance(time.Minute)
			taken, err := c.Claim(ctx, orderEvent("e"))
			if err != nil || taken.Decision != warifu.Granted || taken.Grant.Takeover != warifu.LeaseLapsed || taken.Grant.Fence <= g.Fence {
				t.Errorf("claim after expiry = %+v, %v; want a takeover with a larger fencing token", taken, err)
			}
			<-ctx.Done() // at the next heartbeat
			return warifu.Completion{}, context.Cause(ctx)
		}, warifu.WithLease(time.Second))
		if !errors.Is(err, warifu.ErrLeaseLost) {
			t.Errorf("Do = %v, want ErrLeaseLost", err)
		}
	})
}

// A result above the policy's size limit is not an error. The server omits its body.
func TestServerRejectionsBecomeTypedErrors(t *testing.T) {
	t.Parallel()
	srv := warifutest.NewServer(t)
	srv.Consumer("small", warifutest.Policy{ResultBytesMax: 10})
	c := srv.Client()
	_, err := c.Claim(t.Context(), orderEvent(""))
	e, ok := errors.AsType[*warifu.Error](err)
	if !ok || !errors.Is(err, warifu.ErrInvalid) || !e.NotApplied || e.Field == "" || e.Limit == "" || e.RequestID == "" {
		t.Errorf("empty event ID: %#v, want ErrInvalid, not applied, with a field, a limit and a request ID", e)
	}
	_, err = srv.Client(warifu.WithAPIKey("wf_test_no_no_00000000")).Claim(t.Context(), orderEvent("e"))
	if !errors.Is(err, warifu.ErrUnauthenticated) || errors.Is(err, warifu.ErrOutcomeUnknown) {
		t.Errorf("wrong key: %v, want ErrUnauthenticated with a known outcome", err)
	}
	got, err := c.Claim(t.Context(), orderEvent("ended"), warifu.WithAttemptID("0e1a5b52-7c26-4b6e-9d5c-4a6f3a0f2a01"))
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Release(t.Context(), got.Grant); err != nil {
		t.Error(err)
	}
	_, err = c.Claim(t.Context(), orderEvent("ended"), warifu.WithAttemptID(got.Grant.AttemptID))
	if !errors.Is(err, warifu.ErrAttemptEnded) {
		t.Errorf("claim with a released attempt = %v, want ErrAttemptEnded", err)
	}
	small := warifu.Event{Consumer: "small", ID: "e"}
	r, err := c.Do(t.Context(), small, handlerReturning("more than ten bytes"))
	if err != nil || r.Omitted != warifu.TooLarge {
		t.Errorf("Do with a large result = %+v, %v; want it omitted as too large", r, err)
	}
	again, err := c.Record(t.Context(), warifu.Event{Consumer: "small", ID: "f"}, warifu.Completion{Body: make([]byte, 11)})
	if err != nil || !again.Grant.Recorded {
		t.Errorf("Record with a large result = %+v, %v; want it recorded", again, err)
	}
	rec, err := c.Lookup(t.Context(), "small", "e")
	if err != nil || rec.State != warifu.StateCompleted || rec.Stored.Omitted != warifu.TooLarge {
		t.Errorf("Lookup = %+v, %v; want it completed with the result omitted", rec, err)
	}
}

func TestWaitingClaimGetsTheHoldersResult(t *testing.T) {
	t.Parallel()
	srv := warifutest.NewServer(t)
	c := srv.Client()
	got, err := c.Claim(t.Context(), orderEvent("e"))
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		waited, err := c.Claim(t.Context(), orderEvent("e"), warifu.WithWait(20*time.Second))
		if err != nil || waited.Decision != warifu.Duplicate || string(waited.Stored.Body) != "x" {
			t.Errorf("waiting claim = %+v, %v; want Duplicate with body x", waited, err)
		}
	})
	if err := c.Complete(t.Context(), got.Grant, warifu.Completion{Body: []byte("x")}); err != nil {
		t.Error(err)
	}
	wg.Wait()
}

func TestGrantAfterALongWaitHasItsFullLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		srv := warifutest.NewServer(t)
		c := srv.Client()
		holder, err := c.Claim(t.Context(), orderEvent("e"))
		if err != nil {
			t.Fatal(err)
		}
		const wait, lease = 1500 * time.Millisecond, time.Second
		var wg sync.WaitGroup
		wg.Go(func() {
			r, err := c.Do(t.Context(), orderEvent("e"), func(_ context.Context, g warifu.Grant) (warifu.Completion, error) {
				if left := time.Until(g.LeaseUntil); left <= lease-lease/10 || left > lease {
					t.Errorf("%s is left of a lease of %s, want over 90%%", left, lease)
				}
				return warifu.Completion{}, nil
			}, warifu.WithLease(lease), warifu.WithWait(20*time.Second))
			if err != nil || !r.Applied {
				t.Errorf("Do = %+v, %v; want it applied", r, err)
			}
		})
		synctest.Wait()
		time.Sleep(wait) // advances only the client's clock
		srv.Clock.Advance(wait)
		if err := c.Release(t.Context(), holder.Grant); err != nil {
			t.Error(err)
		}
		wg.Wait()
	})
}

func TestConcurrentDuplicatesRunEachEventOnce(t *testing.T) {
	// Not parallel: beside the package's other large tests, a store call can time out on a busy machine.
	const events, copies = 200, 8
	srv := warifutest.NewServer(t)
	c := srv.Client(warifu.WithTimeout(10 * time.Minute)) // so that no claim times out on a slow machine
	var (
		wg   sync.WaitGroup
		runs [events]atomic.Int32
	)
	for i := range events * copies {
		wg.Go(func() {
			n := i % events
			for {
				_, err := c.Do(t.Context(), orderEvent(strconv.Itoa(n)), func(context.Context, warifu.Grant) (warifu.Completion, error) {
					runs[n].Add(1)
					return warifu.Completion{}, nil
				}, warifu.WithWait(10*time.Second))
				if err == nil {
					return
				}
				// On a busy machine, this many callers can exceed the server's concurrency limit.
				if !errors.Is(err, warifu.ErrInProgress) && !errors.Is(err, warifu.ErrOverloaded) {
					t.Errorf("Do = %v, want success, ErrInProgress or ErrOverloaded", err)
					return
				}
			}
		})
	}
	wg.Wait()
	for n := range runs {
		if got := runs[n].Load(); got != 1 {
			t.Errorf("event %d ran %d times, want once", n, got)
		}
	}
}
