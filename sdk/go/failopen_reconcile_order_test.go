package warifu

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// A client that fails open runs events unprotected, without a grant, during an outage. Each run is
// open until it ends, and then waits until it is reconciled: reported in a Reconcile call.

// The client backs off from a run that the server keeps refusing, and reconciles it once the
// server accepts it.
func TestRefusedRunDoesNotBlockReconcilingOthers(t *testing.T) {
	t.Parallel()
	const runs = 2*reconcileItems + 7 // three requests' worth
	for name, tt := range map[string]struct {
		item        *warifuv1.ItemError // the error of each stuck run
		whole       connect.Code        // or the error of each request that contains one
		stuck       int                 // the number of stuck runs
		after       time.Duration       // the time in which all other runs must be reconciled
		requestsMax int                 // the most requests in the three minutes after that
	}{
		"quota":                            {item: itemError(warifuv1.Reason_REASON_QUOTA_EXCEEDED, connect.CodeResourceExhausted, "items"), stuck: 1, after: 5 * time.Second, requestsMax: 80},
		"store unavailable for many runs":  {item: itemError(warifuv1.Reason_REASON_STORE_UNAVAILABLE, connect.CodeUnavailable, ""), stuck: reconcileItems + 1, after: 5 * time.Second, requestsMax: 150},
		"internal error fails the request": {whole: connect.CodeInternal, stuck: 1, after: time.Minute, requestsMax: 150},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newFailOpenClient(t)
				f.startOutage()
				runUnprotected(t, c, runs, Completion{})
				stuck := func(id string) bool { n, _ := strconv.Atoi(id); return n < tt.stuck }
				hasStuckRun := false
				f.failReconcileItem = func(m *warifuv1.ReconcileItem) *warifuv1.ItemError {
					hasStuckRun = hasStuckRun || stuck(m.GetEventId())
					if stuck(m.GetEventId()) {
						return tt.item
					}
					return nil
				}
				f.afterRPC = func(rpc string) error {
					f.mu.Lock()
					defer f.mu.Unlock()
					if was := hasStuckRun; rpc == "Reconcile" && tt.item == nil && was {
						hasStuckRun = false
						return rpcError(t, tt.whole, &warifuv1.ErrorInfo{Reason: warifuv1.Reason_REASON_INTERNAL})
					}
					return nil
				}
				f.endOutage()
				time.Sleep(tt.after + reconcileBackoffMax)
				if s := c.Unprotected(); s.Waiting != tt.stuck {
					t.Errorf("stats after %s = %+v, want only the %d stuck runs waiting", tt.after, s, tt.stuck)
				}
				before := f.rpcCount("Reconcile")
				time.Sleep(3 * time.Minute)
				if n := f.rpcCount("Reconcile") - before; n > tt.requestsMax || n < 20 {
					t.Errorf("%d requests in three minutes, want 20 to %d", n, tt.requestsMax)
				}
				f.failReconcileItem, f.afterRPC = nil, nil
				endOutageAndAwaitReconcile(t, c, f)
			})
		})
	}
}

// Two runs begin before three others. One ends after those were reconciled, and one is still
// open at Close.
func TestRunThatEndsAfterLaterOnesIsStillReconciled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newUnclosedFailOpenClient(t)
		f.startOutage()
		var early [2]Claim
		for i, id := range []string{"early", "earlier"} {
			a, err := c.Claim(t.Context(), event(id))
			if err != nil || a.Decision != Unprotected {
				t.Fatalf("Claim = %+v, %v; want Unprotected", a, err)
			}
			early[i] = a
		}
		runUnprotected(t, c, 3, Completion{})
		f.endOutage()
		time.Sleep(10 * time.Second)
		if s := c.Unprotected(); s.Waiting != 0 || s.Open != 2 {
			t.Errorf("stats = %+v, want 2 open runs and none waiting", s)
		}
		if err := c.Complete(t.Context(), early[0].Grant, Completion{}); err != nil {
			t.Error(err)
		}
		time.Sleep(10 * time.Second)
		if s := c.Unprotected(); s.Waiting != 0 || s.Open != 1 {
			t.Errorf("stats = %+v, want 1 open run and none waiting", s)
		}
		if err := c.Close(); err != nil || len(f.reconciled()) != 5 {
			t.Errorf("%d runs were reconciled and Close = %v, want 5 and nil", len(f.reconciled()), err)
		}
	})
}

func TestPanickingCallbackDoesNotStopReconciliation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		c, f := newUnclosedFailOpenClient(t, WithReconciled(func(Reconciled) { calls++; panic("oops") }))
		f.startOutage()
		runUnprotected(t, c, 2, Completion{})
		f.endOutage()
		time.Sleep(10 * time.Second)
		f.startOutage()
		runOneUnprotected(t, c, "late")
		f.endOutage()
		if err := c.Close(); err != nil || calls != 3 || len(f.reconciled()) != 3 {
			t.Errorf("%d callbacks and Close = %v, want all 3 runs reconciled and reported", calls, err)
		}
	})
}

// The server specifies a delay of 24 hours.
func TestReconcileRetryDelayFromTheServerIsCapped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailOpenClient(t)
		f.startOutage()
		runUnprotected(t, c, 1, Completion{})
		f.setBeforeRPC(func(_ context.Context, rpc string) error {
			if rpc != "Reconcile" {
				return nil
			}
			return rpcError(t, connect.CodeResourceExhausted, &warifuv1.ErrorInfo{
				Reason: warifuv1.Reason_REASON_QUOTA_EXCEEDED, RetryAfter: durationpb.New(24 * time.Hour),
			})
		})
		time.Sleep(10 * time.Second)
		f.endOutage()
		time.Sleep(reconcileRetryAfterMax)
		if s := c.Unprotected(); s.Waiting != 0 {
			t.Errorf("stats = %+v, want the run reconciled within reconcileRetryAfterMax", s)
		}
	})
}

// The reconciler's cursor has passed the early run by the time that run ends.
func TestCloseReconcilesRunsBehindTheReconcilersCursor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newUnclosedFailOpenClient(t)
		f.startOutage()
		early, err := c.Claim(t.Context(), event("early"))
		if err != nil {
			t.Fatal(err)
		}
		runUnprotected(t, c, 1, Completion{})
		c.reconciler.queue.Stop()
		synctest.Wait()
		f.endOutage()
		if did, err := c.reconciler.round(t.Context()); err != nil || !did.progressed {
			t.Fatalf("round = %+v, %v; want progress", did, err)
		}
		if err := c.Complete(t.Context(), early.Grant, Completion{}); err != nil {
			t.Error(err)
		}
		if err := c.Close(); err != nil || len(f.reconciled()) != 2 {
			t.Errorf("%d runs were reconciled and Close = %v, want 2 and nil", len(f.reconciled()), err)
		}
	})
}
