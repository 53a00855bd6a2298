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

// A client that fails open runs events unprotected, without a grant, during an outage. It keeps each
// run in a journal until a Reconcile call has reported it. A local decision comes from that journal.

// withoutReconcile keeps runs in the journal while the server grants claims.
func withoutReconcile(_ context.Context, rpc string) error {
	if rpc == "Reconcile" {
		return connect.NewError(connect.CodeResourceExhausted, "busy")
	}
	return nil
}

// An event ran while failing open, and the server has not heard of it yet. A new client with the
// same journal must decide its duplicates locally, because the server would grant them.
func TestJournaledRunBlocksDuplicatesAfterARestart(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		policy  warifuv1.OnUnavailable // unspecified: not fetched yet
		opts    []Option
		stopped time.Duration // the time between the two clients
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
				journal, e := WithJournal(t.TempDir()+"/journal", 0), eventWithDigest("e", "three")
				first, f := newUnclosedFailOpenClient(t, journal)
				f.startOutage()
				doEventWith(Completion{Body: []byte("42")})(t, first)
				_ = first.Close() // fails, because the run is still in the journal
				time.Sleep(tt.stopped)

				c, f := newClientAndWrappedFake(t, func(f *fakeServer) warifuv1connect.ClaimServiceHandler {
					f.setBeforeRPC(withoutReconcile)
					f.delayPolicy(time.Second, tt.policy, nil)
					return f
				}, append(tt.opts, journal)...)
				// The last claim has no digest. Only the policy can make that a mismatch, so without one it must wait.
				noCommonScheme := InProgress
				if tt.policy != 0 {
					fetchPolicy(t, c)
					noCommonScheme = Mismatch
				}
				if r, err := c.Do(t.Context(), e, mustNotRun(t)); err != nil || !r.Replayed || string(r.Body) != "42" {
					t.Errorf("Do = %+v, %v; want a replay of 42", r, err)
				}
				wantLocalDecision(t, Duplicate)(c.Claim(t.Context(), e))
				wantLocalDecision(t, Duplicate)(c.Claim(t.Context(), e, WithWait(time.Second)))
				wantLocalDecision(t, Duplicate)(c.Record(t.Context(), e, Completion{}))
				wantLocalDecision(t, Mismatch)(c.Claim(t.Context(), eventWithDigest("e", "four")))
				wantLocalDecision(t, noCommonScheme)(c.Claim(t.Context(), event("e")))
				endOutageAndAwaitReconcile(t, c, f)
				if a, err := c.Claim(t.Context(), e); err != nil || a.Local || a.Decision != Duplicate {
					t.Errorf("Claim after reconciliation = %+v, %v; want Duplicate from the server", a, err)
				}
			})
		})
	}
}

func wantLocalDecision(t *testing.T, want Decision) func(Claim, error) {
	t.Helper()
	return func(a Claim, err error) {
		t.Helper()
		if err != nil || !a.Local || a.Decision != want {
			t.Errorf("want a local %s, got %+v, %v", want, a, err)
		}
	}
}

func TestJournaledRunBlocksDuplicatesAfterAPolicyChange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailOpenClient(t, WithMemory(0))
		f.startOutage()
		running, err := c.Claim(t.Context(), event("e"))
		f.setBeforeRPC(withoutReconcile)
		f.setPolicy("2", serverClosed)
		time.Sleep(2 * fakeRefresh)
		wantLocalDecision(t, InProgress)(c.Claim(t.Context(), event("e")))
		if err = errors.Join(err, c.Complete(t.Context(), running.Grant, Completion{})); err != nil {
			t.Fatal(err)
		}
		wantLocalDecision(t, Duplicate)(c.Claim(t.Context(), event("e")))
	})
}

// While the first claim waits for the server, a second delivery of the event runs unprotected.
func TestJournalOverridesAGrantInFlight(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailOpenClient(t)
		var claims atomic.Int32
		f.setBeforeRPC(func(ctx context.Context, rpc string) error {
			if rpc != "BatchClaim" {
				return withoutReconcile(ctx, rpc)
			}
			if claims.Add(1) > 1 {
				return storeUnavailableError(t, true)
			}
			time.Sleep(2 * time.Second)
			return nil
		})
		time.AfterFunc(time.Second, func() { doEventWith(Completion{})(t, c) })
		wantLocalDecision(t, Duplicate)(c.Claim(t.Context(), eventWithDigest("e", "three")))
		if n := f.rpcCount("Release"); n != 1 {
			t.Errorf("%d releases of the unused grant, want 1", n)
		}
	})
}
