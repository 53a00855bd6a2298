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

func TestOnlyALoneCallerThatAllowsItRunsInline(t *testing.T) {
	t.Parallel()
	r := setup(t)
	inline := map[int64]bool{} // by store call
	r.store.onCall(func(ctx context.Context, _ string) error {
		n := r.store.inserts.calls.Load()
		inline[n] = bytes.Contains(debug.Stack(), []byte("sendInline"))
		if storage.InlineAllowed(ctx) != inline[n] {
			t.Errorf("store call %d: inline is %v, but its context disagrees", n, inline[n])
		}
		if n == 1 {
			r.ClaimOne(storage.AllowInline(t.Context()), request("while the first is running", 2))
		}
		return nil
	})
	r.ClaimOne(storage.AllowInline(t.Context()), request("alone", 1))
	r.claim(request("not allowed", 3))
	if len(inline) != 3 || !inline[1] || inline[2] || inline[3] {
		t.Errorf("inline store calls: %v", inline)
	}
}

// The second transition of a key needs another pass, after Run has been told to stop.
func TestRunFinishesAnInlineCall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := setup(t)
		req := request("twice", 1)
		fence := r.claim(req).Fence
		var stopping sync.WaitGroup
		r.store.onCall(func(context.Context, string) error {
			if r.store.moves.calls.Load() == 1 {
				stopping.Go(r.stop)
				synctest.Wait() // every sender has seen the closed lane
			}
			return nil
		})
		replies := r.Transition(storage.AllowInline(t.Context()), []claim.Transition{
			{Kind: claim.Release, Key: req.Key, Attempt: req.Attempt, Fence: fence},
			{Kind: claim.Complete, Key: req.Key, Attempt: req.Attempt, Fence: fence, Completion: result("done")},
		})
		stopping.Wait()
		if replies[0].Err != nil || replies[1].Err != nil || r.store.moves.calls.Load() != 2 {
			t.Errorf("replies %+v after %d store calls", replies, r.store.moves.calls.Load())
		}
	})
}

func TestInlineCallersGetOneGrantPerKey(t *testing.T) {
	t.Parallel()
	r := setup(t)
	const events = 300
	var grants atomic.Int64
	var callers sync.WaitGroup
	for caller := range 4 {
		callers.Go(func() {
			for n := range events {
				got := r.ClaimOne(storage.AllowInline(t.Context()), request(fmt.Sprint(n), caller))
				if got.Err != nil {
					t.Error(got.Err)
				} else if got.Decision == claim.Granted {
					grants.Add(1)
				}
			}
		})
	}
	callers.Wait()
	if grants.Load() != events {
		t.Errorf("%d grants for %d events", grants.Load(), events)
	}
}
