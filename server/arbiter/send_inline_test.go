package arbiter

import (
	"bytes"
	"context"
	"fmt"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// An inline call reaches the store on the caller's goroutine instead of a sender's.
func TestOnlyALoneCallerThatAllowsItRunsInline(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	inline := map[int64]bool{} // by store call
	r.store.onCall(func(ctx context.Context, _ string) error {
		n := r.store.inserts.calls.Load()
		inline[n] = bytes.Contains(debug.Stack(), []byte("sendInline"))
		if storage.InlineAllowed(ctx) != inline[n] {
			t.Errorf("store call %d: inline is %v, but its context disagrees", n, inline[n])
		}
		if n == 1 {
			r.ClaimOne(storage.AllowInline(t.Context()), claimRequest("while the first is running", 2))
		}
		return nil
	})
	r.ClaimOne(storage.AllowInline(t.Context()), claimRequest("alone", 1))
	r.mustClaim(claimRequest("not allowed", 3))
	if len(inline) != 3 || !inline[1] || inline[2] || inline[3] {
		t.Errorf("inline by store call = %v, want only the first of 3", inline)
	}
}

// The second transition of a key needs another round trip, after Run has been canceled.
func TestShutdownLetsAnInlineCallFinish(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t)
		req := claimRequest("twice", 1)
		fence := r.mustClaim(req).Fence
		var stopping sync.WaitGroup
		r.store.onCall(func(context.Context, string) error {
			if r.store.transitions.calls.Load() == 1 {
				stopping.Go(r.stop)
				synctest.Wait() // every sender has seen the closed lane
			}
			return nil
		})
		replies := r.Transition(storage.AllowInline(t.Context()), []claim.Transition{
			{Kind: claim.Release, Key: req.Key, Attempt: req.Attempt, Fence: fence},
			{Kind: claim.Complete, Key: req.Key, Attempt: req.Attempt, Fence: fence, Completion: completion("done")},
		})
		stopping.Wait()
		if replies[0].Err != nil || replies[1].Err != nil || r.store.transitions.calls.Load() != 2 {
			t.Errorf("replies = %+v after %d store calls, want no errors after 2", replies, r.store.transitions.calls.Load())
		}
	})
}

func TestInlineCallersGetOneGrantPerKey(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	const events = 300
	var grants atomic.Int64
	var callers sync.WaitGroup
	for caller := range 4 {
		callers.Go(func() {
			for n := range events {
				got := r.ClaimOne(storage.AllowInline(t.Context()), claimRequest(fmt.Sprint(n), caller))
				if got.Err != nil {
					t.Errorf("the claim failed: %v", got.Err)
				} else if got.Decision == claim.Granted {
					grants.Add(1)
				}
			}
		})
	}
	callers.Wait()
	if grants.Load() != events {
		t.Errorf("%d grants for %d events, want one each", grants.Load(), events)
	}
}
