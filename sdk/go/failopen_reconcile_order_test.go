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

// A run that the server does not settle, for as long as that lasts, keeps nothing
// behind it waiting, is sent less and less often, and is settled in the end.
func TestOneRunHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	const runs = 2*reconcileItems + 7
	for name, tt := range map[string]struct {
		item  *warifuv1.ItemError // of the run alone
		whole connect.Code        // of each request that has it
		stuck int                 // so many runs are refused
		after time.Duration
		most  int // requests in the three minutes after that
	}{
		"quota":                {item: itemError(warifuv1.Reason_REASON_QUOTA_EXCEEDED, connect.CodeResourceExhausted, "items"), stuck: 1, after: 5 * time.Second, most: 80},
		"store away for many":  {item: itemError(warifuv1.Reason_REASON_STORE_UNAVAILABLE, connect.CodeUnavailable, ""), stuck: reconcileItems + 1, after: 5 * time.Second, most: 150},
		"a bug that fails all": {whole: connect.CodeInternal, stuck: 1, after: time.Minute, most: 150},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := failingOpen(t)
				f.down()
				runUnprotected(t, c, runs, Completion{})
				stuck := func(id string) bool { n, _ := strconv.Atoi(id); return n < tt.stuck }
				poisoned := false
				f.run = func(m *warifuv1.ReconcileItem) *warifuv1.ItemError {
					poisoned = poisoned || stuck(m.GetEventId())
					if stuck(m.GetEventId()) {
						return tt.item
					}
					return nil
				}
				f.after = func(rpc string) error {
					f.mu.Lock()
					defer f.mu.Unlock()
					if was := poisoned; rpc == "Reconcile" && tt.item == nil && was {
						poisoned = false
						return rpcError(t, tt.whole, &warifuv1.ErrorInfo{Reason: warifuv1.Reason_REASON_INTERNAL})
					}
					return nil
				}
				f.up()
				time.Sleep(tt.after + reconcileBackoffMax)
				if s := c.Unprotected(); s.Waiting != tt.stuck {
					t.Errorf("%s later: %+v", tt.after, s)
				}
				before := f.rpcs("Reconcile")
				time.Sleep(3 * time.Minute)
				if n := f.rpcs("Reconcile") - before; n > tt.most || n < 20 {
					t.Errorf("%d requests in three minutes", n)
				}
				f.run, f.after = nil, nil
				settleAll(t, c, f)
			})
		})
	}
}

// A run that began before others and ended after them is not forgotten, by who
// reconciles nor by Close.
func TestRunsThatEndLate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailingOpen(t)
		f.down()
		var early [2]Claim
		for i, id := range []string{"early", "earlier"} {
			a, err := c.Claim(t.Context(), event(id))
			if err != nil || a.Decision != Unprotected {
				t.Fatalf("%+v, %v", a, err)
			}
			early[i] = a
		}
		runUnprotected(t, c, 3, Completion{})
		f.up()
		time.Sleep(10 * time.Second)
		if s := c.Unprotected(); s.Waiting != 0 || s.Open != 2 {
			t.Errorf("%+v", s)
		}
		if err := c.Complete(t.Context(), early[0].Grant, Completion{}); err != nil {
			t.Error(err)
		}
		time.Sleep(10 * time.Second)
		if s := c.Unprotected(); s.Waiting != 0 || s.Open != 1 {
			t.Errorf("%+v", s)
		}
		if err := c.Close(); err != nil || len(f.reconciled()) != 5 {
			t.Errorf("%d reconciled: %v", len(f.reconciled()), err)
		}
	})
}

// Who is told may panic: nobody else is hurt.
func TestPanicsOfWhoIsTold(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		told := 0
		c, f := newFailingOpen(t, WithReconciled(func(Reconciled) { told++; panic("oops") }))
		f.down()
		runUnprotected(t, c, 2, Completion{})
		f.up()
		time.Sleep(10 * time.Second)
		f.down()
		runDown(t, c, "late")
		f.up()
		if err := c.Close(); err != nil || told != 3 || len(f.reconciled()) != 3 {
			t.Errorf("told %d times: %v", told, err)
		}
	})
}

// What the server asks for is heeded, within reason.
func TestReconcilingComesBackInReason(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := failingOpen(t)
		f.down()
		runUnprotected(t, c, 1, Completion{})
		f.fail(func(_ context.Context, rpc string) error {
			if rpc != "Reconcile" {
				return nil
			}
			return rpcError(t, connect.CodeResourceExhausted, &warifuv1.ErrorInfo{
				Reason: warifuv1.Reason_REASON_QUOTA_EXCEEDED, RetryAfter: durationpb.New(24 * time.Hour),
			})
		})
		time.Sleep(10 * time.Second)
		f.up()
		time.Sleep(reconcileRetryAfterMax)
		if s := c.Unprotected(); s.Waiting != 0 {
			t.Errorf("%+v", s)
		}
	})
}

// Close comes in the middle of a pass: what lies before its place is not left there.
func TestCloseInTheMiddleOfAPass(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailingOpen(t)
		f.down()
		early, err := c.Claim(t.Context(), event("early"))
		if err != nil {
			t.Fatal(err)
		}
		runUnprotected(t, c, 1, Completion{})
		c.reconciler.queue.Stop()
		synctest.Wait()
		f.up()
		if did, err := c.reconciler.round(t.Context()); err != nil || !did.progressed {
			t.Fatalf("%+v, %v", did, err)
		}
		if err := c.Complete(t.Context(), early.Grant, Completion{}); err != nil {
			t.Error(err)
		}
		if err := c.Close(); err != nil || len(f.reconciled()) != 2 {
			t.Errorf("%d reconciled: %v", len(f.reconciled()), err)
		}
	})
}
