package arbiter

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// With sliding retention, a duplicate extends ("slides") the record's expiry, at most once
// per 1/SlideShare of the retention.

// seedSlidable stores a completed event that is old enough for a duplicate to slide it.
func seedSlidable(r *fixture, own claim.Request) claim.Fence {
	fence := seedCompleted(r, own)
	r.clock.Advance(own.Policy.Retention / claim.SlideShare)
	return fence
}

func slidingRequest(event string, n int) claim.Request {
	req := claimRequest(event, n)
	req.Sliding = true
	return req
}

func (r *fixture) now() claim.Time { return claim.FromTime(r.clock.Now()) }

// Only that duplicate needs a second round trip. All of them report the new expiry.
func TestOnlyTheFirstDuplicateSlidesTheExpiry(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	own := claimRequest("order", 1)
	seedSlidable(r, own)
	want := r.now().Add(own.Policy.Retention)
	for i, trips := range []int64{2, 1, 1} {
		before := r.store.roundTrips()
		got := r.mustClaim(slidingRequest("order", 2+i))
		if got.Decision != claim.Duplicate || got.ExpiresAt != want || string(got.Completion.Body) != "done" {
			t.Errorf("duplicate %d: %+v, want it to expire at %d", i, got, want)
		}
		if took := r.store.roundTrips() - before; took != trips {
			t.Errorf("duplicate %d took %d round trips, want %d", i, took, trips)
		}
	}
	// The record was written three times: granted, completed and slid.
	if rec := r.storedRecord(own.Key); rec.ExpiresAt != want || rec.Version != 3 {
		t.Errorf("stored: version %d, expires at %d, want 3, %d", rec.Version, rec.ExpiresAt, want)
	}
}

// A takeover shares that round trip, and a key that repeats in the batch slides once.
func TestAllSlidesOfABatchShareOneRoundTrip(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	var reqs []claim.Request
	for i := range 10 {
		seedCompleted(r, claimRequest(strconv.Itoa(i), 1))
		reqs = append(reqs, slidingRequest(strconv.Itoa(i), 2))
	}
	releasedFence := seedReleased(r, claimRequest("free", 1))
	r.clock.Advance(time.Hour * 24)
	mismatched := slidingRequest("0", 3)
	mismatched.Digests = []claim.Digest{{Scheme: "raw-sha256", Value: []byte("x")}}
	// Items 0-9 slide. Item 10 takes over, 11 is new, 12 has different content, and 13-15 repeat
	// key 0, the last as the attempt that completed it.
	reqs = append(reqs, claimRequest("free", 2), claimRequest("new", 2), mismatched, slidingRequest("0", 4), claimRequest("0", 5), slidingRequest("0", 1))
	before, want := r.store.roundTrips(), r.now().Add(claim.RetentionDefault)
	got := r.Claim(t.Context(), reqs)
	if took := r.store.roundTrips() - before; took != 2 {
		t.Errorf("%d round trips, want 2", took)
	}
	for i := range got {
		decision, expires := claim.Duplicate, want
		switch i {
		case 10, 11:
			decision = claim.Granted
		case 12:
			decision, expires = claim.Mismatch, 0
		}
		if got[i].Err != nil || got[i].Decision != decision || got[i].ExpiresAt != expires && decision != claim.Granted {
			t.Errorf("item %d = %+v, want %v (expiring at %d unless granted)", i, got[i], decision, expires)
		}
	}
	if got[10].Fence <= releasedFence || !got[15].OwnAttempt {
		t.Errorf("takeover = %+v, want a higher fence; resend = %+v, want OwnAttempt", got[10], got[15])
	}
	if v := r.storedRecord(key("0")).Version; v != 3 {
		t.Errorf("version %d, want 3: one slide", v)
	}
}

func TestFailedSlideStillReturnsDuplicateWithTheOldExpiry(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*fixture){
		"full":        func(r *fixture) { failStoreMethod(r, "Replace", storage.ErrFull) },
		"unavailable": func(r *fixture) { failStoreMethod(r, "Replace", storage.ErrUnavailable) },
		"unknown":     func(r *fixture) { failStoreMethod(r, "Replace", errors.New("connection reset")) },
		"each item": func(r *fixture) {
			r.store.onReturn(func(method string, found []storage.Found) error {
				for i := range found {
					if method == "Replace" {
						found[i] = storage.Found{Err: storage.ErrUnknown}
					}
				}
				return nil
			})
		},
		"reply lost": func(r *fixture) {
			r.store.onReturn(func(method string, _ []storage.Found) error {
				if method == "Replace" {
					return storage.ErrClosed
				}
				return nil
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newFixture(t)
			own := claimRequest("order", 1)
			seedSlidable(r, own)
			until := r.storedRecord(own.Key).ExpiresAt
			seedReleased(r, claimRequest("free", 1))
			fail(r)
			got := r.Claim(t.Context(), []claim.Request{slidingRequest("order", 2), slidingRequest("order", 1), claimRequest("free", 2), claimRequest("order", 3)})
			for _, i := range []int{0, 1, 3} {
				if a := got[i]; a.Err != nil || a.Decision != claim.Duplicate || a.ExpiresAt != until || a.OwnAttempt != (i == 1) {
					t.Errorf("item %d = %+v, want DUPLICATE expiring at %d", i, a, until)
				}
			}
			if got[2].Err == nil {
				t.Errorf("the takeover in the failed write got %+v, want an error", got[2])
			}
		})
	}
}

func failStoreMethod(r *fixture, method string, err error) {
	r.store.onCall(func(_ context.Context, called string) error {
		if called == method {
			return err
		}
		return nil
	})
}

// Another writer changes the record between the read and the slide. The claim was a
// duplicate when it was read, so it needs no third round trip.
func TestSlideThatLosesARaceIsNotRetried(t *testing.T) {
	t.Parallel()
	for name, kind := range map[string]claim.SwapKind{"slid by another": claim.Slide, "forgotten": claim.Forget} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newFixture(t)
			own := claimRequest("order", 1)
			seedSlidable(r, own)
			rec := r.storedRecord(own.Key)
			r.store.onCall(func(ctx context.Context, method string) error {
				if method != "Replace" {
					return nil
				}
				found, err := r.store.Store.Replace(ctx, []claim.Swap{claim.NewSwap(kind, &rec, nil)})
				if err == nil && !found[0].Applied {
					err = errors.New("the competing write was not applied")
				}
				return err
			})
			before := r.store.roundTrips()
			got := r.mustClaim(slidingRequest("order", 2))
			if got.Decision != claim.Duplicate || got.ExpiresAt != rec.ExpiresAt || r.store.roundTrips()-before != 2 {
				t.Errorf("got %+v after %d round trips, want DUPLICATE with the old expiry after 2", got, r.store.roundTrips()-before)
			}
		})
	}
}

func TestManyWaitersSlideTheExpiryOnceWithoutDelay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t)
		own := longLease("order", 1)
		own.Policy.Window, own.Policy.Retention = time.Second, 4*time.Second
		own.Policy.HoldMax, own.Lease = 2*time.Second, 2*time.Second
		fence := r.mustGrant(own).Fence
		var waiters []<-chan waitResult
		for n := range 8 {
			waiters = append(waiters, r.startWait(t.Context(), slidingRequest("order", 2+n), 20*time.Second))
		}
		time.Sleep(own.Lease - time.Millisecond)
		r.mustTransition(claim.Complete, own, fence)
		for _, w := range waiters {
			(<-w).want(t, claim.Duplicate, own.Lease-time.Millisecond)
		}
		if rec := r.storedRecord(own.Key); rec.Version != 3 { // granted, completed, slid
			t.Errorf("version %d, want 3: one slide", rec.Version)
		}
	})
}
