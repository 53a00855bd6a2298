package arbiter

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/internal/lockwait"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

const (
	briefWait = 10 * time.Millisecond
	fullWait  = 100 * time.Millisecond
)

// lockingStore stalls every batch that has an event of the consumer "locked", as a database does.
type lockingStore struct {
	storage.Store
	briefCalls atomic.Int64
	// briefErr and fullErr fail the locked events after each kind of wait. Nil means that the lock is gone.
	briefErr, fullErr error
}

func (s *lockingStore) InsertOrGet(ctx context.Context, reqs []claim.Request) ([]storage.Found, error) {
	wait, lockErr := fullWait, s.fullErr
	if lockwait.IsBrief(ctx) {
		s.briefCalls.Add(1)
		wait, lockErr = briefWait, s.briefErr
	}
	isLocked := func(r claim.Request) bool { return r.Key.Consumer == "locked" }
	if slices.ContainsFunc(reqs, isLocked) {
		time.Sleep(wait)
	}
	out := make([]storage.Found, len(reqs))
	for i := range reqs {
		if out[i].Err = lockErr; lockErr == nil || !isLocked(reqs[i]) {
			found, err := s.Store.InsertOrGet(ctx, reqs[i:i+1])
			if err != nil {
				return nil, err
			}
			out[i] = found[0]
		}
	}
	return out, nil
}

func setupLocks(t *testing.T, briefErr, fullErr error) (*rig, *lockingStore) {
	t.Helper()
	store, began := &lockingStore{briefErr: briefErr, fullErr: fullErr}, time.Now()
	return setupOn(t, time.Now, func(c *Config) {
		store.Store, c.Store = c.Store, store
		c.PacingClock = func() time.Duration { return time.Since(began) }
	}), store
}

func lockedRequest(n int) claim.Request {
	req := request(fmt.Sprint("e", n), n)
	req.Key.Consumer = "locked"
	return req
}

func neighbourRequest(n int) claim.Request {
	req := request(fmt.Sprint("e", n), n)
	req.Key.Tenant++
	return req
}

func TestLocksThatMoveDelayOtherTenantsOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := setupLocks(t, lockwait.ErrLocked, lockwait.ErrLocked)
		r.granted(neighbourRequest(0))
		for n := 1; n < int(2*quarantineTime/fullWait); n++ {
			locked := r.async(t.Context(), lockedRequest(n), request("free", 1))
			synctest.Wait()
			began := time.Now()
			r.granted(neighbourRequest(n))
			if delay := time.Since(began); delay > briefWait || n > 1 && delay > 0 {
				t.Fatalf("lock %d delayed another tenant by %v", n, delay)
			}
			if err := (<-locked)[0].Err; !errors.Is(err, storage.ErrBusy) {
				t.Fatalf("lock %d: got %v, want ErrBusy", n, err)
			}
		}
	})
}

func TestALockThatEndsWithinTheFullTimeoutFailsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, store := setupLocks(t, lockwait.ErrLocked, nil)
		r.granted(neighbourRequest(0))
		got := r.Claim(t.Context(), []claim.Request{request("free", 1), lockedRequest(2)})
		if got[0].Decision != claim.Granted || got[1].Decision != claim.Granted {
			t.Errorf("got %+v", got)
		}
		if items := r.Stats().Claims.Items; items != 4 {
			t.Errorf("counted %d items, want 3 and a retry", items)
		}
		for _, wantShared := range []bool{false, true} {
			before := store.briefCalls.Load()
			r.Claim(t.Context(), []claim.Request{request("free", 1), request("other", 1)})
			if shared := store.briefCalls.Load() > before; shared != wantShared {
				t.Errorf("the tenant used the main lane: %v, want %v", shared, wantShared)
			}
			time.Sleep(quarantineTime)
		}
	})
}

func TestAFailedRetryKeepsWhatTheFirstTryLearned(t *testing.T) {
	for first, want := range map[error]error{
		lockwait.ErrLocked: storage.ErrKeySeen,
		errors.Join(lockwait.ErrLocked, storage.ErrUnknown): storage.ErrUnknown,
	} {
		synctest.Test(t, func(t *testing.T) {
			r, _ := setupLocks(t, first, storage.ErrUnavailable)
			r.granted(neighbourRequest(0))
			if err := r.Claim(t.Context(), []claim.Request{lockedRequest(1), request("free", 1)})[0].Err; !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		})
	}
}

func TestASingleTenantAlwaysWaitsInFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, store := setupLocks(t, lockwait.ErrLocked, nil)
		r.Claim(t.Context(), []claim.Request{lockedRequest(1), request("free", 1)})
		if n := store.briefCalls.Load(); n != 0 {
			t.Errorf("%d brief calls", n)
		}
	})
}
