package warifu

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/leases"
)

// A client that fails open runs events unprotected, without the server's grant, during an outage. Each
// run is open until it ends, and then waits in a journal until a Reconcile call has reported it.

// During an outage, a delivery finds no local trace of its event and then takes the local lease.
// The test runs a rival delivery exactly between these two steps.
func TestUnprotectedClaimSeesARivalThatRacesAhead(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		end  func(context.Context, *Client, Grant) error
		want Decision
	}{
		"still running": {func(context.Context, *Client, Grant) error { return nil }, InProgress},
		"completed":     {func(ctx context.Context, c *Client, g Grant) error { return c.Complete(ctx, g, Completion{}) }, Duplicate},
		"released":      {func(ctx context.Context, c *Client, g Grant) error { return c.Release(ctx, g) }, Unprotected},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newFailOpenClient(t)
				f.startOutage()
				var rivalRan atomic.Bool
				var err error
				c.local.leases, err = leases.New(func() time.Time { // Add reads the clock before it takes the lease
					if rivalRan.Swap(true) {
						return time.Now()
					}
					a, err := c.Claim(t.Context(), event("e"))
					if err != nil || a.Decision != Unprotected {
						t.Errorf("rival's claim = %+v, %v; want Unprotected", a, err)
					}
					if err := tt.end(t.Context(), c, a.Grant); err != nil {
						t.Error(err)
					}
					return time.Now()
				})
				if err != nil {
					t.Fatal(err)
				}
				if a, err := c.Claim(t.Context(), event("e")); err != nil || a.Decision != tt.want || !rivalRan.Load() {
					t.Errorf("Claim = %+v, %v; want %s after the rival ran", a, err, tt.want)
				}
				f.endOutage()
			})
		})
	}
}

func TestUnprotectedClaimsShareOneRunPerEventAndAttempt(t *testing.T) {
	t.Parallel()
	const attempt = "7d444840-9dc0-4bdf-8b72-1f0a3b6f1d11"
	c, f := newFailOpenClient(t)
	f.startOutage()
	var all sync.WaitGroup
	for range 50 {
		all.Go(func() {
			if a, err := c.Claim(t.Context(), event("e"), WithAttemptID(attempt)); err != nil || a.Decision != Unprotected || !a.Grant.Unprotected {
				t.Errorf("Claim = %+v, %v; want an unprotected grant", a, err)
			}
		})
	}
	all.Wait()
	if s := c.Unprotected(); s.Open != 1 || s.Waiting != 0 {
		t.Errorf("stats = %+v, want 1 open run for the 50 claims", s)
	}
	if a, err := c.Record(t.Context(), event("e"), Completion{}, WithAttemptID(attempt)); err != nil || a.Decision != Unprotected || a.Grant.Unprotected {
		t.Errorf("Record with the same attempt = %+v, %v; want Unprotected without a grant", a, err)
	}
	other, err := c.Claim(t.Context(), event("f"), WithAttemptID(attempt))
	if err != nil || other.Grant.EventID != "f" {
		t.Errorf("Claim of another event = %+v, %v; want a grant of f", other, err)
	}
	if s := c.Unprotected(); s.Open != 2 || s.Waiting != 0 {
		t.Errorf("stats = %+v, want 2 open runs", s)
	}
	// Both runs are still open, so each can be completed.
	for _, id := range []string{"e", "f"} {
		g := Grant{Consumer: "billing", EventID: id, AttemptID: attempt, Unprotected: true}
		if err := c.Complete(t.Context(), g, Completion{}); err != nil {
			t.Errorf("Complete(%s) = %v, want success", id, err)
		}
	}
	if s := c.Unprotected(); s.Open != 0 || s.Waiting != 2 {
		t.Errorf("stats = %+v, want 2 waiting runs and none open", s)
	}
	f.endOutage()
}

// A server that fails open journals a run. So a claim that cannot lead to a run specifies
// FAIL_CLOSED.
func TestClaimThatWillNotRunForbidsTheServerToFailOpen(t *testing.T) {
	t.Parallel()
	// The client has already completed or still holds the event.
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailOpenClient(t)
		if r, err := c.Do(t.Context(), event("done"), handlerReturning(Completion{}, nil)); !r.Applied {
			t.Fatal(err)
		}
		if a, err := c.Claim(t.Context(), event("held")); err != nil || a.Decision != Granted {
			t.Fatal(err)
		}
		f.afterRPC = func(string) error { return storeUnavailableError(t, true) }
		for id, want := range map[string]Decision{"done": Duplicate, "held": InProgress, "new": Unprotected} {
			a, err := c.Claim(t.Context(), event(id))
			f.mu.Lock()
			failClosed := f.mu.failClosed[id]
			f.mu.Unlock()
			if err != nil || a.Decision != want || failClosed == (want == Unprotected) {
				t.Errorf("%s: Claim = %+v, %v with FAIL_CLOSED %v; want %s, with FAIL_CLOSED unless unprotected", id, a, err, failClosed, want)
			}
		}
		f.afterRPC = nil
	})
	// The claim only fetches an omitted result.
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailOpenClient(t)
		f.editReply = func(m proto.Message) {
			if r, ok := m.(*warifuv1.BatchClaimResponse); ok {
				a := r.GetResults()[0].GetClaim()
				a.Decision, a.Grant, *a.Accepted = warifuv1.Decision_DECISION_DUPLICATE, nil, true
				a.Result = &warifuv1.StoredResult{
					Outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED, ResultOmitted: warifuv1.ResultOmitted_RESULT_OMITTED_BATCH_BUDGET,
				}
			}
		}
		_, _ = c.Claim(t.Context(), event("fetched"))
		f.mu.Lock()
		defer f.mu.Unlock()
		if !f.mu.failClosed["fetched"] {
			t.Error("the claim that fetches the result is not FAIL_CLOSED")
		}
	})
}

// The server is back, but Reconcile still fails. Only the event "alone" ran unprotected.
func TestOnlyUnreconciledEventsAreDecidedLocally(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailOpenClient(t)
		if r, err := c.Do(t.Context(), event("done"), handlerReturning(Completion{}, nil)); !r.Applied {
			t.Fatal(err)
		}
		held, err := c.Claim(t.Context(), event("held"))
		if err != nil {
			t.Fatal(err)
		}
		f.startOutage()
		runOneUnprotected(t, c, "alone")
		f.setBeforeRPC(func(_ context.Context, rpc string) error {
			if rpc == "Reconcile" {
				return connect.NewError(connect.CodeUnavailable, "not yet")
			}
			return nil
		})
		time.Sleep(10 * time.Second) // lets the circuit breaker allow a probe
		_, _ = c.Claim(t.Context(), event("probe"))
		for id, local := range map[string]bool{"done": false, "held": false, "alone": true} {
			if a, err := c.Claim(t.Context(), event(id)); err != nil || a.Local != local || a.Decision == Unprotected || a.Decision == Granted {
				t.Errorf("%s: Claim = %+v, %v; want no grant and Local = %t", id, a, err, local)
			}
		}
		f.mu.Lock() // simulates an operator who forgets the event
		delete(f.mu.records, "done")
		f.mu.Unlock()
		if a, err := c.Claim(t.Context(), event("done")); err != nil || a.Decision != Granted {
			t.Errorf("Claim of the forgotten event = %+v, %v; want Granted", a, err)
		}
		if err := c.Release(t.Context(), held.Grant); err != nil {
			t.Error(err)
		}
		endOutageAndAwaitReconcile(t, c, f)
		if a, err := c.Claim(t.Context(), event("alone")); err != nil || a.Local || a.Decision != Duplicate {
			t.Errorf("Claim after reconciliation = %+v, %v; want Duplicate from the server", a, err)
		}
		if len(c.unprotected.mu.keys) != 0 || c.unprotected.unreconciled.Load() != 0 {
			t.Errorf("unreconciled keys = %v, want none", c.unprotected.mu.keys)
		}
	})
}

func TestCanceledCallerDoesNotStartItsUnprotectedRun(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailOpenClient(t)
		f.startOutage()
		a, err := c.Claim(t.Context(), event("e"))
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if r, err := c.runUnprotected(ctx, &Event{}, &a, nil, mustNotRun(t)); !errors.Is(err, context.Canceled) || r.Accepted || r.Unprotected {
			t.Errorf("runUnprotected = %+v, %v; want context.Canceled and no run", r, err)
		}
		if s := c.Unprotected(); s.Open != 0 || s.Waiting != 0 {
			t.Errorf("stats = %+v, want an empty journal", s)
		}
		f.endOutage()
	})
}
