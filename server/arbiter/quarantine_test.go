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

// A batch that tenants share waits only briefly for a row lock. A tenant that hits a lock is
// then quarantined: its calls go to a separate lane that waits for the full timeout.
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

func newLockingFixture(t *testing.T, briefErr, fullErr error) (*fixture, *lockingStore) {
	t.Helper()
	store, start := &lockingStore{briefErr: briefErr, fullErr: fullErr}, time.Now()
	return newFixtureWithClock(t, time.Now, func(c *Config) {
		store.Store, c.Store = c.Store, store
		c.PacingClock = func() time.Duration { return time.Since(start) }
	}), store
}

func lockedRequest(n int) claim.Request {
	req := claimRequest(fmt.Sprint("e", n), n)
	req.Key.Consumer = "locked"
	return req
}

func otherTenantRequest(n int) claim.Request {
	req := claimRequest(fmt.Sprint("e", n), n)
	req.Key.Tenant++
	return req
}

func TestRepeatedLocksDelayOtherTenantsOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newLockingFixture(t, lockwait.ErrLocked, lockwait.ErrLocked)
		r.mustGrant(otherTenantRequest(0))
		for n := 1; n < int(2*quarantineTime/fullWait); n++ {
			locked := r.claimAsync(t.Context(), lockedRequest(n), claimRequest("free", 1))
			synctest.Wait()
			start := time.Now()
			r.mustGrant(otherTenantRequest(n))
			if delay := time.Since(start); delay > briefWait || n > 1 && delay > 0 {
				t.Fatalf("lock %d delayed another tenant by %v, want at most briefWait for the first lock and 0 afterwards", n, delay)
			}
			if err := (<-locked)[0].Err; !errors.Is(err, storage.ErrBusy) {
				t.Fatalf("lock %d: got %v, want ErrBusy", n, err)
			}
		}
	})
}

func TestALockThatEndsWithinTheFullTimeoutFailsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, store := newLockingFixture(t, lockwait.ErrLocked, nil)
		r.mustGrant(otherTenantRequest(0))
		got := r.Claim(t.Context(), []claim.Request{claimRequest("free", 1), lockedRequest(2)})
		if got[0].Decision != claim.Granted || got[1].Decision != claim.Granted {
			t.Errorf("got %+v, want two grants", got)
		}
		// The other tenant's claim and the two above are 3 items, and the locked one was retried.
		if items := r.Stats().Claims.Items; items != 4 {
			t.Errorf("counted %d items, want 3 and a retry", items)
		}
		// The tenant is quarantined at first, and returns to the shared batches after quarantineTime.
		for _, wantShared := range []bool{false, true} {
			before := store.briefCalls.Load()
			r.Claim(t.Context(), []claim.Request{claimRequest("free", 1), claimRequest("other", 1)})
			if shared := store.briefCalls.Load() > before; shared != wantShared {
				t.Errorf("the tenant used a shared batch: %v, want %v", shared, wantShared)
			}
			time.Sleep(quarantineTime)
		}
	})
}

// The brief wait hits a lock, and the retry finds the store unavailable. The error must
// still show that the key exists, or that the first try may have been applied.
func TestFailedRetryKeepsTheFirstTrysErrorDetails(t *testing.T) {
	for first, want := range map[error]error{
		lockwait.ErrLocked: storage.ErrKeySeen,
		errors.Join(lockwait.ErrLocked, storage.ErrUnknown): storage.ErrUnknown,
	} {
		synctest.Test(t, func(t *testing.T) {
			r, _ := newLockingFixture(t, first, storage.ErrUnavailable)
			r.mustGrant(otherTenantRequest(0))
			if err := r.Claim(t.Context(), []claim.Request{lockedRequest(1), claimRequest("free", 1)})[0].Err; !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		})
	}
}

func TestOnlyTenantAlwaysGetsTheFullLockTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, store := newLockingFixture(t, lockwait.ErrLocked, nil)
		r.Claim(t.Context(), []claim.Request{lockedRequest(1), claimRequest("free", 1)})
		if n := store.briefCalls.Load(); n != 0 {
			t.Errorf("%d store calls used the brief timeout, want 0", n)
		}
	})
}
