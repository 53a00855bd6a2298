package arbiter

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/internal/lockwait"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// failureOf returns a save that releases the grant, with the next run due in an hour.
func failureOf(req claim.Request, fence claim.Fence) Save {
	return Save{Save: claim.Save{Key: req.Key, Attempt: req.Attempt, Fence: fence, Delay: time.Hour, Release: true}}
}

func gated(req claim.Request) claim.Request {
	req.Gate = &claim.Gate{}
	return req
}

func (r *fixture) saveOne(s Save) Replied { return r.Save(r.t.Context(), []Save{s})[0] }

func TestSavesOfOneCallShareOneReadAndOneWrite(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	var saves []Save
	for i := range 100 {
		req := claimRequest(strconv.Itoa(i), 1)
		s := failureOf(req, r.mustGrant(req).Fence)
		saves = append(saves, s, s)
	}
	for _, wantTrips := range []int64{2, 1} { // the second call is a resend, which writes nothing
		before := r.store.roundTrips()
		for i, got := range r.Save(t.Context(), saves) {
			if got.Err != nil || got.Status != claim.OK || got.State != claim.Released {
				t.Fatalf("item %d: got %+v, want OK and RELEASED", i, got)
			}
		}
		if trips := r.store.roundTrips() - before; trips != wantTrips {
			t.Errorf("%d store calls, want %d", trips, wantTrips)
		}
	}
}

func TestSaveOfAnotherAttemptChangesNothing(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	own := claimRequest("order", 1)
	fence := r.mustGrant(own).Fence
	before := r.storedRecord(own.Key)
	stale := []Save{failureOf(own, fence+1), failureOf(claimRequest("order", 2), fence), failureOf(claimRequest("absent", 1), fence)}
	for i, got := range r.Save(t.Context(), stale) {
		if got.Err != nil || got.Status != claim.Stale {
			t.Errorf("item %d: got %+v, want STALE", i, got)
		}
	}
	if after := r.storedRecord(own.Key); after.Version != before.Version {
		t.Errorf("the record changed to %+v", after)
	}
}

func TestSaveThatLosesARaceIsRuledAgain(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		rival  claim.TransitionKind
		times  int
		status claim.Status
		err    error
	}{
		"one extension":      {claim.Extend, 1, claim.OK, nil},
		"a completion":       {claim.Complete, 1, claim.Stale, nil},
		"endless extensions": {claim.Extend, 100, claim.NoStatus, storage.ErrBusy},
	} {
		r := newFixture(t)
		own := claimRequest("order", 1)
		fence := r.mustGrant(own).Fence
		r.store.onCall(func(ctx context.Context, method string) (err error) {
			if method == "Replace" && row.times > 0 {
				row.times--
				_, err = r.store.Store.Transition(ctx, []claim.Transition{newTransition(row.rival, own, fence)})
			}
			return err
		})
		got := r.saveOne(failureOf(own, fence))
		if got.Status != row.status || !errors.Is(got.Err, row.err) || errors.Is(got.Err, storage.ErrUnknown) {
			t.Errorf("%s: got %v, %v; want %v, %v", name, got.Status, got.Err, row.status, row.err)
		}
		if writes := r.store.swaps.calls.Load(); writes > lostRacesMax+1 {
			t.Errorf("%s: %d writes, want at most %d", name, writes, lostRacesMax+1)
		}
	}
}

// basisStore fails the transitions that carry a basis, as a shared store does if that basis is outdated.
type basisStore struct{ storage.Store }

func (s basisStore) Transition(ctx context.Context, ts []claim.Transition) ([]storage.Found, error) {
	found, err := s.Store.Transition(ctx, ts)
	for i := range found {
		if ts[i].Basis != nil && found[i].Record.AttemptID != ts[i].Attempt {
			found[i] = storage.Found{Err: storage.ErrOutdated}
		}
	}
	return found, err
}

func TestSaveWithAnOutdatedBasisIsNotStale(t *testing.T) {
	t.Parallel()
	r := newFixture(t, func(c *Config) { c.Store = basisStore{c.Store} })
	s := failureOf(claimRequest("order", 1), 1)
	s.Basis = &claim.Basis{Consumer: "inventory"}
	if got := r.saveOne(s); !errors.Is(got.Err, storage.ErrOutdated) {
		t.Errorf("got %+v, want ErrOutdated", got)
	}
}

func TestSaveThatMeetsALockIsRetriedInTheSideLane(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t, func(c *Config) { c.PacingClock = func() time.Duration { return 0 } })
		r.mustGrant(otherTenantRequest(0))
		a, b := claimRequest("a", 1), claimRequest("b", 1)
		saves := []Save{failureOf(a, r.mustGrant(a).Fence), failureOf(b, r.mustGrant(b).Fence)}
		r.store.onCall(func(ctx context.Context, method string) error {
			if method == "Replace" && lockwait.IsBrief(ctx) {
				return lockwait.ErrLocked
			}
			return nil
		})
		for i, got := range r.Save(t.Context(), saves) {
			if got.Err != nil || got.Status != claim.OK {
				t.Errorf("item %d: got %+v, want OK", i, got)
			}
		}
		if writes := r.store.swaps.calls.Load(); writes != 2 {
			t.Errorf("%d writes, want the locked one and its retry", writes)
		}
	})
}

func TestSaveThatReleasesAnswersWaitersAtOnce(t *testing.T) {
	for want, waiter := range map[claim.Decision]claim.Request{claim.Granted: longLease("order", 2), claim.Deferred: gated(longLease("order", 2))} {
		synctest.Test(t, func(t *testing.T) {
			r := newBubbleFixture(t)
			holder := longLease("order", 1)
			fence := r.mustGrant(holder).Fence
			got := r.startWait(t.Context(), waiter, claim.WaitMax)
			r.saveOne(failureOf(holder, fence))
			(<-got).want(t, want, 0)
		})
	}
}

func TestDeferredClaimDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t)
		holder := longLease("order", 1)
		r.saveOne(failureOf(holder, r.mustGrant(holder).Fence))
		(<-r.startWait(t.Context(), gated(longLease("order", 2)), claim.WaitMax)).want(t, claim.Deferred, 0)
	})
}

func TestEachClaimOfOneEventInABatchHasItsOwnGate(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	holder := claimRequest("order", 1)
	r.saveOne(failureOf(holder, r.mustGrant(holder).Fence))
	got := r.Claim(t.Context(), []claim.Request{
		gated(claimRequest("order", 2)), gated(claimRequest("order", 3)), claimRequest("order", 4), gated(claimRequest("order", 5)),
	})
	if want := "DEFERRED DEFERRED GRANTED IN_PROGRESS "; decisions(got) != want {
		t.Errorf("got %s, want %s", decisions(got), want)
	}
}
