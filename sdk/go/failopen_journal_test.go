package warifu

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
)

// withoutReconcile keeps runs in the journal while the server grants claims.
func withoutReconcile(_ context.Context, rpc string) error {
	if rpc == "Reconcile" {
		return connect.NewError(connect.CodeResourceExhausted, "busy")
	}
	return nil
}

func TestJournalDecidesAfterARestart(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		policy  warifuv1.OnUnavailable // unspecified: not fetched yet
		opts    []Option
		stopped time.Duration
	}{
		"policy not fetched": {},
		"policy now closed":  {policy: serverClosed},
		"client now closed":  {policy: serverOpen, opts: []Option{WithFailurePolicy(FailClosed)}},
		"no cache":           {policy: serverOpen, opts: []Option{WithMemory(0)}},
		"stopped for 3 days": {policy: serverOpen, stopped: 72 * time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				journal, e := WithJournal(t.TempDir()+"/journal", 0), digested("e", "three")
				first, f := newFailingOpen(t, journal)
				f.down()
				doingDown(Completion{Body: []byte("42")})(t, first)
				_ = first.Close() // reports the run
				time.Sleep(tt.stopped)

				c, f := setupAs(t, func(f *fake) warifuv1connect.ClaimServiceHandler {
					f.fail(withoutReconcile)
					f.policyAfter(time.Second, tt.policy, nil)
					return f
				}, append(tt.opts, journal)...)
				noCommonScheme := InProgress // only the policy can decide
				if tt.policy != 0 {
					policyIn(t, c)
					noCommonScheme = Mismatch
				}
				if r, err := c.Do(t.Context(), e, mustNotRun(t)); err != nil || !r.Replayed || string(r.Body) != "42" {
					t.Errorf("Do: %+v, %v", r, err)
				}
				wantLocal(t, Duplicate)(c.Claim(t.Context(), e))
				wantLocal(t, Duplicate)(c.Claim(t.Context(), e, WithWait(time.Second)))
				wantLocal(t, Duplicate)(c.Record(t.Context(), e, Completion{}))
				wantLocal(t, Mismatch)(c.Claim(t.Context(), digested("e", "four")))
				wantLocal(t, noCommonScheme)(c.Claim(t.Context(), event("e")))
				settleAll(t, c, f)
				if a, err := c.Claim(t.Context(), e); err != nil || a.Local || a.Decision != Duplicate {
					t.Errorf("after reconciliation: %+v, %v", a, err)
				}
			})
		})
	}
}

func wantLocal(t *testing.T, want Decision) func(Claim, error) {
	t.Helper()
	return func(a Claim, err error) {
		t.Helper()
		if err != nil || !a.Local || a.Decision != want {
			t.Errorf("want a local %s, got %+v, %v", want, a, err)
		}
	}
}

func TestJournalDecidesAfterAPolicyChange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := failingOpen(t, WithMemory(0))
		f.down()
		running, err := c.Claim(t.Context(), event("e"))
		f.fail(withoutReconcile)
		f.declare("2", serverClosed)
		time.Sleep(2 * fakeRefresh)
		wantLocal(t, InProgress)(c.Claim(t.Context(), event("e")))
		if err = errors.Join(err, c.Complete(t.Context(), running.Grant, Completion{})); err != nil {
			t.Fatal(err)
		}
		wantLocal(t, Duplicate)(c.Claim(t.Context(), event("e")))
	})
}

func TestJournalOverridesAGrantInFlight(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := failingOpen(t)
		var claims atomic.Int32
		f.fail(func(ctx context.Context, rpc string) error {
			if rpc != "BatchClaim" {
				return withoutReconcile(ctx, rpc)
			}
			if claims.Add(1) > 1 {
				return unavailable(t, true)
			}
			time.Sleep(2 * time.Second)
			return nil
		})
		time.AfterFunc(time.Second, func() { doingDown(Completion{})(t, c) })
		wantLocal(t, Duplicate)(c.Claim(t.Context(), digested("e", "three")))
		if n := f.rpcs("Release"); n != 1 {
			t.Errorf("%d releases of the unused grant", n)
		}
	})
}
