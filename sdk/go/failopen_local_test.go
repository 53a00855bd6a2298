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

// Between the moment when a delivery finds nothing and the one in which it takes the
// event, another one may come and go.
func TestAnotherDeliveryIsFirst(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		end  func(context.Context, *Client, Grant) error
		want Decision
	}{
		"at work":   {func(context.Context, *Client, Grant) error { return nil }, InProgress},
		"completed": {func(ctx context.Context, c *Client, g Grant) error { return c.Complete(ctx, g, Completion{}) }, Duplicate},
		"released":  {func(ctx context.Context, c *Client, g Grant) error { return c.Release(ctx, g) }, Unprotected},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := failingOpen(t)
				f.down()
				var came atomic.Bool
				var err error
				c.local.leases, err = leases.New(func() time.Time { // Add looks at it first
					if came.Swap(true) {
						return time.Now()
					}
					a, err := c.Claim(t.Context(), event("e"))
					if err != nil || a.Decision != Unprotected {
						t.Errorf("the first: %+v, %v", a, err)
					}
					if err := tt.end(t.Context(), c, a.Grant); err != nil {
						t.Error(err)
					}
					return time.Now()
				})
				if err != nil {
					t.Fatal(err)
				}
				if a, err := c.Claim(t.Context(), event("e")); err != nil || a.Decision != tt.want || !came.Load() {
					t.Errorf("the second: %+v, %v", a, err)
				}
				f.up()
			})
		})
	}
}

// One attempt is one run, however its ID is used.
func TestUnprotectedAttemptsAreOneRun(t *testing.T) {
	t.Parallel()
	const attempt = "7d444840-9dc0-4bdf-8b72-1f0a3b6f1d11"
	c, f := failingOpen(t)
	f.down()
	var all sync.WaitGroup
	for range 50 {
		all.Go(func() {
			if a, err := c.Claim(t.Context(), event("e"), WithAttemptID(attempt)); err != nil || a.Decision != Unprotected || !a.Grant.Unprotected {
				t.Errorf("%+v, %v", a, err)
			}
		})
	}
	all.Wait()
	if s := c.Unprotected(); s.Open != 1 || s.Waiting != 0 {
		t.Errorf("%+v", s)
	}
	if a, err := c.Record(t.Context(), event("e"), Completion{}, WithAttemptID(attempt)); err != nil || a.Decision != Unprotected || a.Grant.Unprotected {
		t.Errorf("a Record of it: %+v, %v", a, err)
	}
	other, err := c.Claim(t.Context(), event("f"), WithAttemptID(attempt))
	if err != nil || other.Grant.EventID != "f" {
		t.Errorf("another event: %+v, %v", other, err)
	}
	if s := c.Unprotected(); s.Open != 2 || s.Waiting != 0 {
		t.Errorf("%+v", s)
	}
	for _, id := range []string{"e", "f"} {
		g := Grant{Consumer: "billing", EventID: id, AttemptID: attempt, Unprotected: true}
		if err := c.Complete(t.Context(), g, Completion{}); err != nil {
			t.Errorf("%s: %v", id, err)
		}
	}
	if s := c.Unprotected(); s.Open != 0 || s.Waiting != 2 {
		t.Errorf("%+v", s)
	}
	f.up()
}

// Where the client will answer by itself, the server is told not to open: it would
// journal a run that nobody makes.
func TestServersJournalNoRunThatIsNone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := failingOpen(t)
		if r, err := c.Do(t.Context(), event("done"), returns(Completion{}, nil)); !r.Applied {
			t.Fatal(err)
		}
		if a, err := c.Claim(t.Context(), event("held")); err != nil || a.Decision != Granted {
			t.Fatal(err)
		}
		f.after = func(string) error { return unavailable(t, true) }
		for id, want := range map[string]Decision{"done": Duplicate, "held": InProgress, "new": Unprotected} {
			a, err := c.Claim(t.Context(), event(id))
			f.mu.Lock()
			strict := f.mu.strict[id]
			f.mu.Unlock()
			if err != nil || a.Decision != want || strict == (want == Unprotected) {
				t.Errorf("%s: %+v, %v; the claim said FAIL_CLOSED: %v", id, a, err, strict)
			}
		}
		f.after = nil
	})
	synctest.Test(t, func(t *testing.T) {
		c, f := failingOpen(t)
		f.edit = func(m proto.Message) {
			if r, ok := m.(*warifuv1.BatchClaimResponse); ok {
				a := r.GetResults()[0].GetClaim()
				a.Decision, a.Grant, *a.Accepted = warifuv1.Decision_DECISION_DUPLICATE, nil, true
				a.Result = &warifuv1.StoredResult{
					Outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED, ResultOmitted: warifuv1.ResultOmitted_RESULT_OMITTED_BATCH_BUDGET,
				}
			}
		}
		_, _ = c.Claim(t.Context(), event("fetched"))
		lost := func(rpc string) error {
			if rpc == "Claim" {
				return connect.NewError(connect.CodeUnavailable, "reset by peer")
			}
			return nil
		}
		f.declare("2", serverClosed)
		time.Sleep(fakeRefresh)
		synctest.Wait()
		f.edit, f.after = nil, lost
		_, _ = c.Claim(t.Context(), event("withdrawn"), WithWait(time.Second))
		synctest.Wait()
		f.mu.Lock()
		defer f.mu.Unlock()
		if !f.mu.strict["fetched"] || !f.mu.strict["withdrawn"] || len(f.mu.attempts["withdrawn"]) != 2 {
			t.Errorf("the claims said FAIL_CLOSED: %v, %v", f.mu.strict, f.mu.attempts)
		}
	})
}

// While runs wait to be reconciled, their events alone are answered by the client:
// everybody else has a server to ask.
func TestOnlyWhatWaitsIsAnsweredLocally(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := failingOpen(t)
		if r, err := c.Do(t.Context(), event("done"), returns(Completion{}, nil)); !r.Applied {
			t.Fatal(err)
		}
		held, err := c.Claim(t.Context(), event("held"))
		if err != nil {
			t.Fatal(err)
		}
		f.down()
		runDown(t, c, "alone")
		f.fail(func(_ context.Context, rpc string) error {
			if rpc == "Reconcile" {
				return connect.NewError(connect.CodeUnavailable, "not yet")
			}
			return nil
		})
		time.Sleep(10 * time.Second) // the breaker probes
		_, _ = c.Claim(t.Context(), event("probe"))
		for id, local := range map[string]bool{"done": false, "held": false, "alone": true} {
			if a, err := c.Claim(t.Context(), event(id)); err != nil || a.Local != local || a.Decision == Unprotected || a.Decision == Granted {
				t.Errorf("%s: %+v, %v", id, a, err)
			}
		}
		f.mu.Lock() // as an operator forgets it
		delete(f.mu.records, "done")
		f.mu.Unlock()
		if a, err := c.Claim(t.Context(), event("done")); err != nil || a.Decision != Granted {
			t.Errorf("forgotten: %+v, %v", a, err)
		}
		if err := c.Release(t.Context(), held.Grant); err != nil {
			t.Error(err)
		}
		settleAll(t, c, f)
		if a, err := c.Claim(t.Context(), event("alone")); err != nil || a.Local || a.Decision != Duplicate {
			t.Errorf("reconciled: %+v, %v", a, err)
		}
		if len(c.unprotected.mu.keys) != 0 || c.unprotected.unreconciled.Load() != 0 {
			t.Errorf("%v still wait", c.unprotected.mu.keys)
		}
	})
}

// Who has no time left when the run is journaled does not begin it.
func TestTooLateToRunUnprotected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := failingOpen(t)
		f.down()
		a, err := c.Claim(t.Context(), event("e"))
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if r, err := c.runUnprotected(ctx, &a.Grant, mustNotRun(t)); !errors.Is(err, context.Canceled) || r.Accepted || r.Unprotected {
			t.Errorf("%+v, %v", r, err)
		}
		if s := c.Unprotected(); s.Open != 0 || s.Waiting != 0 {
			t.Errorf("%+v", s)
		}
		f.up()
	})
}
