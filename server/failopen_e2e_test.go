package server_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// openRequest is a claim of the FAIL_OPEN consumer. In an outage, such a claim may fail open:
// the server lets the worker run without deduplication. It "stays closed" if it gets an error.
func openRequest(eventID, attempt string) *warifuv1.ClaimRequest {
	return &warifuv1.ClaimRequest{Consumer: "open", EventId: eventID, AttemptId: attempt}
}

// failItem fails a store call's first item, and lets the call succeed.
func failItem(err error) storagetest.Hook {
	return func(context.Context, storagetest.Call) storagetest.Fault {
		return storagetest.Fault{Withhold: map[int]error{0: err}}
	}
}

func failMethod(m storagetest.Method, hook storagetest.Hook) storagetest.Hook {
	return func(ctx context.Context, c storagetest.Call) storagetest.Fault {
		if c.Method != m {
			return storagetest.Fault{}
		}
		return hook(ctx, c)
	}
}

// mustStayClosed sends a claim, a claim with its completion, a long poll and a batch for
// event "e", and requires the same retryable error for each.
func (r *testServer) mustStayClosed(reason warifuv1.Reason, notApplied bool) {
	r.t.Helper()
	check := func(i *warifuv1.ErrorInfo) {
		r.t.Helper()
		if i.GetReason() != reason || i.GetNotApplied() != notApplied || i.GetRetryAfter() == nil {
			r.t.Fatalf("got %v, want retryable %v with not_applied %t", i, reason, notApplied)
		}
	}
	plain, record, poll := openRequest("e", attemptB), openRequest("e", attemptB), openRequest("e", attemptB)
	record.Record, poll.Wait = succeeded("done"), durationpb.New(time.Second)
	for _, m := range []*warifuv1.ClaimRequest{plain, record, poll} {
		res, err := r.client("shop").Claim(r.t.Context(), m)
		if err == nil {
			r.t.Fatalf("got %v, want %v", res.GetDecision(), reason)
		}
		check(errorInfo(r.t, err))
	}
	res, err := r.client("shop").BatchClaim(r.t.Context(), &warifuv1.BatchClaimRequest{Items: []*warifuv1.ClaimRequest{plain, record}})
	if err != nil {
		r.t.Fatal(err)
	}
	for _, item := range res.GetResults() {
		check(item.GetError().GetInfo())
	}
}

func TestRespondingStoreNeverFailsOpen(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		err        error
		reason     warifuv1.Reason
		notApplied bool // the error guarantees that nothing was written
	}{
		"full":               {storage.ErrFull, warifuv1.Reason_REASON_STORE_FULL, true},
		"full after a write": {errors.Join(storage.ErrUnknown, storage.ErrFull), warifuv1.Reason_REASON_STORE_FULL, false},
		"suspect clock":      {storage.ErrClockSuspect, warifuv1.Reason_REASON_CLOCK_SUSPECT, true},
		"busy":               {storage.ErrBusy, warifuv1.Reason_REASON_OVERLOADED, true},
		"busy after a write": {errors.Join(storage.ErrUnknown, storage.ErrBusy), warifuv1.Reason_REASON_OVERLOADED, false},
		"not replicated":     {storage.ErrNotDurable, warifuv1.Reason_REASON_OVERLOADED, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newTestServer(t)
			for _, hook := range []storagetest.Hook{failEveryCall(row.err), failItem(row.err)} {
				r.injectFaults(hook)
				for range 10 { // long enough for the circuit breaker to open
					r.mustStayClosed(row.reason, row.notApplied)
					r.clock.Advance(300 * time.Millisecond)
				}
			}
			if n := metricValue(t, r, "warifu_breaker_opened_total"); n != 0 {
				t.Errorf("the circuit breaker opened %v times, want 0", n)
			}
		})
	}
}

// The store has shown that the event has a record, so failing open would risk a repeat.
func TestFailedTakeoverStaysClosed(t *testing.T) {
	t.Parallel()
	for err, notApplied := range map[error]bool{storage.ErrUnavailable: true, storage.ErrUnknown: false, storage.ErrDamaged: false} {
		r := newTestServer(t)
		r.mustGrant(openRequest("e", attemptA))
		r.clock.Advance(time.Minute)
		for _, hook := range []storagetest.Hook{failEveryCall(err), failItem(err)} {
			r.injectFaults(failMethod(storagetest.Replace, hook))
			r.mustStayClosed(warifuv1.Reason_REASON_OVERLOADED, notApplied)
		}
	}
}

// losingStore never applies a swap, as if another server always wrote first.
type losingStore struct{ storage.Store }

func (s losingStore) Replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error) {
	swaps = slices.Clone(swaps)
	for i := range swaps {
		swaps[i].Version--
	}
	return s.Store.Replace(ctx, swaps)
}

func TestLostRacesStayClosed(t *testing.T) {
	t.Parallel()
	r := newTestServer(t, func(c *server.Config) { c.Store = losingStore{c.Store} })
	r.mustGrant(openRequest("e", attemptA))
	r.clock.Advance(time.Minute)
	r.mustStayClosed(warifuv1.Reason_REASON_OVERLOADED, true)

	// The store goes down between a lost race and the next read.
	var lost atomic.Bool
	r.injectFaults(func(_ context.Context, c storagetest.Call) storagetest.Fault {
		if lost.Swap(c.Method == storagetest.Replace) {
			return storagetest.Fault{Before: storage.ErrUnavailable}
		}
		return storagetest.Fault{}
	})
	r.mustStayClosed(warifuv1.Reason_REASON_OVERLOADED, true)
}

// A tenant at its record quota may claim only events that have a record, so the quota check
// reads this one. The store then fails, but the server knows that the event has a record.
func TestKeySeenByQuotaCheckStaysClosed(t *testing.T) {
	t.Parallel()
	r := newTestServer(t, func(c *server.Config) {
		var err error
		if c.Quotas, err = quota.New(quota.Config{Monotonic: func() time.Duration { return 0 }}); err != nil {
			t.Fatal(err)
		}
		shop, _ := c.Directory.Table().Tenant("shop")
		shop.Limits = registry.Limits{KeysMax: 1}
	})
	r.mustGrant(openRequest("e", attemptA))
	r.injectFaults(failMethod(storagetest.InsertOrGet, failEveryCall(storage.ErrUnavailable)))
	r.mustStayClosed(warifuv1.Reason_REASON_OVERLOADED, true)
}

// A waiting claim has seen the holder's lease, so it never fails open. It gets IN_PROGRESS if
// that lease is still live when the wait ends, and a retryable error otherwise.
func TestLongPollStaysClosedDuringAnOutage(t *testing.T) {
	t.Parallel()
	const wait = 10 * time.Second
	for name, row := range map[string]struct {
		lease, extension time.Duration
		live             bool
	}{
		"live lease":     {time.Minute, time.Second, true},
		"extended lease": {5 * time.Second, time.Minute, true},
		"expired lease":  {5 * time.Second, time.Second, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newTestServer(t)
				holder, poll := openRequest("e", attemptA), openRequest("e", attemptB)
				holder.Lease, poll.Wait = durationpb.New(row.lease), durationpb.New(wait)
				g := r.mustGrant(holder)
				var res *warifuv1.ClaimResponse
				done := make(chan error)
				go func() {
					var err error
					res, err = r.client("shop").Claim(t.Context(), poll)
					done <- err
				}()
				synctest.Wait()
				if _, err := r.client("shop").Extend(t.Context(), &warifuv1.ExtendRequest{Items: []*warifuv1.ExtendItem{{
					Consumer: "open", EventId: "e", AttemptId: attemptA, Fence: g.GetFence(), Lease: durationpb.New(row.extension),
				}}}); err != nil {
					t.Error(err)
				}
				time.Sleep(time.Second)
				r.injectFaults(failEveryCall(storage.ErrUnknown))
				if err := <-done; !row.live {
					mustFailWith(t, err, warifuv1.Reason_REASON_OVERLOADED)
				} else if res.GetDecision() != warifuv1.Decision_DECISION_IN_PROGRESS || res.GetRetryAfter().AsDuration() <= 0 {
					t.Errorf("got %v, %v; want IN_PROGRESS", res, err)
				}
			})
		})
	}
}

// A locked row costs one store call per request and leaves the concurrency
// limit, which all tenants share, unchanged.
func TestLockedKeyKeepsConcurrencyLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const rounds = 200
		r := newTestServer(t)
		before := metricValue(t, r, "warifu_rpc_slots")
		var calls atomic.Int64
		r.injectFaults(func(ctx context.Context, c storagetest.Call) storagetest.Fault {
			calls.Add(1)
			time.Sleep(250 * time.Millisecond)
			return failItem(storage.ErrBusy)(ctx, c)
		})
		c := r.client("shop")
		for range rounds {
			_, err := c.Claim(t.Context(), claimRequest("e", attemptA))
			mustFailWith(t, err, warifuv1.Reason_REASON_OVERLOADED)
			_, err = c.Complete(t.Context(), &warifuv1.CompleteRequest{Consumer: "orders", EventId: "e", AttemptId: attemptA, Fence: 1, Completion: succeeded("")})
			mustFailWith(t, err, warifuv1.Reason_REASON_OVERLOADED)
			_, err = c.Lookup(t.Context(), &warifuv1.LookupRequest{Consumer: "orders", EventId: "e"})
			mustFailWith(t, err, warifuv1.Reason_REASON_OVERLOADED)
		}
		if after := metricValue(t, r, "warifu_rpc_slots"); after < before {
			t.Errorf("the limit fell from %v to %v", before, after)
		}
		if calls.Load() != 3*rounds {
			t.Errorf("%d store calls for %d requests, want one each", calls.Load(), 3*rounds)
		}
	})
}
