package arbiter

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// The arbiter queues calls, and its sender goroutines take them to the store in batches.
// claimRequest(event, n) is a claim by attempt n. ErrNotSent means that a call never reached the
// store, and ErrUnknown means that it may have been applied.

func TestNewNamesEveryInvalidConfigField(t *testing.T) {
	t.Parallel()
	_, err := New(Config{Senders: -1, QueueItemsMax: 499, StoreTimeout: time.Hour, WaitersPerKeyMax: -1, WaitersMax: -1, Poll: time.Second})
	for _, field := range []string{"Store", "Senders", "QueueItemsMax", "StoreTimeout", "WaitersPerKeyMax", "WaitersMax", "Poll"} {
		if err == nil || !strings.Contains(err.Error(), field+" ") {
			t.Errorf("the error does not name %s: %v", field, err)
		}
	}
}

func TestCallsAreRefusedBeforeAndAfterRun(t *testing.T) {
	t.Parallel()
	store := &hookedStore{}
	a, err := New(Config{Store: store})
	if err != nil {
		t.Fatal(err)
	}
	wantAllRefused := func(want error) {
		t.Helper()
		_, lookup := a.Lookup(t.Context(), []claim.Key{key("order")})
		for call, got := range map[string]error{
			"claim":      a.ClaimOne(t.Context(), claimRequest("order", 1)).Err,
			"batch":      a.Claim(t.Context(), []claim.Request{claimRequest("order", 1)})[0].Err,
			"wait":       a.ClaimWait(t.Context(), claimRequest("order", 1), time.Minute, func() {}).Err,
			"transition": a.Transition(t.Context(), []claim.Transition{{}})[0].Err,
			"lookup":     lookup,
		} {
			if !errors.Is(got, want) {
				t.Errorf("%s: got %v, want %v", call, got, want)
			}
		}
	}
	wantAllRefused(storage.ErrUnavailable)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := a.Run(ctx); err != nil {
		t.Error(err)
	}
	wantAllRefused(storage.ErrClosed)
	if a.Run(ctx) == nil {
		t.Error("the second Run returned nil, want an error")
	}
	if store.roundTrips() != 0 {
		t.Error("a refused call reached the store")
	}
}

func TestShutdownFinishesAcceptedCallsAndRefusesNewOnes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, func(c *Config) { c.Senders = 1 })
		holder := claimRequest("held", 99)
		r.mustGrant(holder)
		waiting := make(chan Answered, 1)
		go func() { waiting <- r.ClaimWait(t.Context(), claimRequest("held", 1), time.Minute, func() {}) }()
		synctest.Wait()
		g := r.blockStore()
		var calls []<-chan []Answered
		for n := range 10 {
			calls = append(calls, r.claimAsync(t.Context(), claimRequest("order", n), claimRequest("order", n+100)))
			synctest.Wait()
		}
		stopped := make(chan struct{})
		go func() { defer close(stopped); r.stop() }()
		synctest.Wait()
		select {
		case <-stopped:
			t.Error("Run returned while calls are queued")
		default:
		}
		if got := <-waiting; got.Err != nil || got.Decision != claim.HeldByOther {
			t.Errorf("the waiter got %+v, want IN_PROGRESS", got)
		}
		if got := r.ClaimOne(t.Context(), claimRequest("late", 1)); !errors.Is(got.Err, storage.ErrClosed) {
			t.Errorf("a late caller got %+v, want ErrClosed", got)
		}
		close(g)
		<-stopped
		grants := 0
		for _, c := range calls {
			for _, got := range <-c {
				if got.Err != nil {
					t.Errorf("an accepted call failed: %v", got.Err)
				}
				if got.Decision == claim.Granted {
					grants++
				}
			}
		}
		if grants != 1 {
			t.Errorf("%d grants, want 1", grants)
		}
	})
}

func TestFullClaimQueueRefusesClaimsButNotCompletions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, func(c *Config) { c.Senders, c.SendersFull, c.QueueItemsMax = 1, 1, claim.BatchItemsMax })
		done := claimRequest("done", 1)
		fence := r.mustGrant(done).Fence
		g := make(gate)
		r.store.onCall(func(_ context.Context, method string) error {
			if method == "InsertOrGet" {
				<-g
			}
			return nil
		})
		busy := r.claimAsync(t.Context(), claimRequest("busy", 1))
		synctest.Wait()
		many := make([]claim.Request, claim.BatchItemsMax)
		for i := range many {
			many[i] = claimRequest("full", i)
		}
		full := r.claimAsync(t.Context(), many...)
		synctest.Wait()
		if queued := r.Stats().Claims.Queued; queued != claim.BatchItemsMax {
			t.Errorf("%d items are queued, want one full batch", queued)
		}
		over := r.Claim(t.Context(), []claim.Request{claimRequest("over", 1), claimRequest("over", 2)})
		for _, got := range over {
			if !errors.Is(got.Err, ErrOverloaded) {
				t.Errorf("a claim beyond the queue limit got %+v, want ErrOverloaded", got)
			}
		}
		// Completions do not queue behind claims.
		if reply := r.mustTransition(claim.Complete, done, fence); reply.Status != claim.OK {
			t.Errorf("the completion got %+v, want OK", reply)
		}
		close(g)
		<-busy
		if got := <-full; got[0].Decision != claim.Granted || got[1].Decision != claim.HeldByOther {
			t.Errorf("the queued batch starts with %+v, want GRANTED and IN_PROGRESS", got[:2])
		}
		if rec := r.storedRecord(key("over")); rec.State != claim.Absent {
			t.Errorf("a refused claim was stored: %v", rec.State)
		}
		r.mustGrant(claimRequest("over", 1))
		if s := r.Stats().Claims; s.Overloaded != 2 || s.Queued != 0 {
			t.Errorf("stats = %+v, want 2 overloaded and none queued", s)
		}
	})
}

func TestOversizedBatchIsRefusedWithoutAStoreCall(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	many := make([]claim.Request, claim.BatchItemsMax+1)
	for _, got := range r.Claim(t.Context(), many) {
		if !errors.Is(got.Err, storage.ErrBatchTooLarge) {
			t.Fatalf("got %+v, want ErrBatchTooLarge", got)
		}
	}
	if r.store.roundTrips() != 0 {
		t.Error("the oversized batch reached the store")
	}
	if got := r.Claim(t.Context(), nil); len(got) != 0 {
		t.Errorf("an empty batch returned %+v, want no results", got)
	}
}

func TestCallCanceledInTheQueueIsNeverSent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, func(c *Config) { c.Senders = 1 })
		g := r.blockStore()
		busy := r.claimAsync(t.Context(), claimRequest("busy", 1))
		synctest.Wait()
		short, cancelShort := context.WithTimeout(t.Context(), time.Second)
		defer cancelShort()
		canceledCtx, cancel := context.WithCancel(t.Context())
		canceled, timedOut := r.claimAsync(canceledCtx, claimRequest("left", 1)), r.claimAsync(short, claimRequest("late", 1), claimRequest("late", 2))
		stays := r.claimAsync(t.Context(), claimRequest("stays", 1))
		synctest.Wait()
		cancel()
		for _, c := range []struct {
			got  <-chan []Answered
			want error
		}{{canceled, context.Canceled}, {timedOut, context.DeadlineExceeded}} {
			for _, got := range <-c.got {
				if !errors.Is(got.Err, c.want) || !errors.Is(got.Err, ErrNotSent) || errors.Is(got.Err, storage.ErrUnknown) {
					t.Errorf("got %v, want %v with ErrNotSent and without ErrUnknown", got.Err, c.want)
				}
			}
		}
		close(g)
		<-busy
		if got := <-stays; got[0].Decision != claim.Granted {
			t.Errorf("the remaining caller got %+v, want GRANTED", got)
		}
		// Only "busy" and "stays" reach the store. The other two calls had 1 and 2 items.
		if items := r.store.inserts.items.Load(); items != 2 {
			t.Errorf("%d items were sent, want 2", items)
		}
		if s := r.Stats().Claims; s.Dropped != 3 || s.Queued != 0 {
			t.Errorf("stats = %+v, want 3 dropped and none queued", s)
		}
		if got := r.ClaimOne(canceledCtx, claimRequest("left", 1)); !errors.Is(got.Err, ErrNotSent) {
			t.Errorf("a claim with a canceled context got %v, want ErrNotSent", got.Err)
		}
		if items := r.store.inserts.items.Load(); items != 2 {
			t.Error("a claim with a canceled context reached the store")
		}
	})
}

func TestCallCanceledInFlightIsUnknownButStillApplied(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t)
		g := r.blockStore()
		ctx, cancel := context.WithCancel(t.Context())
		sent := r.claimAsync(ctx, claimRequest("a", 1), claimRequest("b", 1))
		synctest.Wait()
		cancel()
		for _, got := range <-sent {
			if !errors.Is(got.Err, storage.ErrUnknown) || errors.Is(got.Err, context.Canceled) || errors.Is(got.Err, ErrNotSent) {
				t.Errorf("got %v, want only ErrUnknown", got.Err)
			}
		}
		close(g)
		synctest.Wait()
		first := r.storedRecord(key("a"))
		if again := r.mustGrant(claimRequest("a", 1)); again.Fence != first.Fence {
			t.Errorf("resent: fence %d, want %d", again.Fence, first.Fence)
		}
		if s := r.Stats().Claims; s.Left != 1 {
			t.Errorf("stats = %+v, want 1 caller that left", s)
		}
	})
}

func TestHungStoreCallTimesOutWithAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, func(c *Config) { c.StoreTimeout = 3 * time.Second })
		r.store.onCall(func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() })
		start := time.Now()
		got := r.ClaimOne(t.Context(), claimRequest("order", 1))
		if !errors.Is(got.Err, storage.ErrUnknown) || errors.Is(got.Err, context.DeadlineExceeded) {
			t.Errorf("got %v, want ErrUnknown and not DeadlineExceeded", got.Err)
		}
		if _, err := r.Lookup(t.Context(), []claim.Key{key("order")}); err != nil {
			t.Errorf("Lookup = %v, want the error on the item instead", err)
		}
		// The claim and the lookup each wait for the timeout of 3 s.
		if took := time.Since(start); took != 6*time.Second {
			t.Errorf("the two calls took %v, want 6s", took)
		}
	})
}

// An unclassified error means an unknown outcome for a write, but not for a read.
func TestStoreErrorIsReturnedForEveryItem(t *testing.T) {
	t.Parallel()
	broken := errors.New("broken pipe")
	for _, c := range []struct {
		name      string
		fault     error
		wantWrite error
		wantRead  error
	}{
		{"unavailable", storage.ErrUnavailable, storage.ErrUnavailable, storage.ErrUnavailable},
		{"full", storage.ErrFull, storage.ErrFull, storage.ErrFull},
		{"clock", storage.ErrClockSuspect, storage.ErrClockSuspect, storage.ErrClockSuspect},
		{"closed", storage.ErrClosed, storage.ErrClosed, storage.ErrClosed},
		{"damaged", storage.ErrDamaged, storage.ErrDamaged, storage.ErrDamaged},
		{"unclassified", broken, storage.ErrUnknown, storage.ErrUnavailable},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			r := newFixture(t)
			r.store.onCall(func(context.Context, string) error { return c.fault })
			for i, got := range r.Claim(t.Context(), []claim.Request{claimRequest("a", 1), claimRequest("b", 1), claimRequest("a", 2)}) {
				if !errors.Is(got.Err, c.wantWrite) || got.Decision != claim.Undecided {
					t.Errorf("claim %d = %+v, want undecided with %v", i, got, c.wantWrite)
				}
			}
			complete := newTransition(claim.Complete, claimRequest("a", 1), 1)
			for i, got := range r.Transition(t.Context(), []claim.Transition{complete, complete}) {
				if !errors.Is(got.Err, c.wantWrite) {
					t.Errorf("transition %d = %+v, want %v", i, got, c.wantWrite)
				}
			}
			found, err := r.Lookup(t.Context(), []claim.Key{key("a"), key("a")})
			if err != nil || !errors.Is(found[1].Err, c.wantRead) || errors.Is(found[1].Err, storage.ErrUnknown) {
				t.Errorf("Lookup = %v, %v, want %v on the items", found, err, c.wantRead)
			}
			r.store.onCall(func(context.Context, string) error { return nil })
			r.mustGrant(claimRequest("a", 1))
		})
	}
}

func TestResendAfterALostStoreReplyGetsTheSameGrant(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	r.store.onReturn(func(string, []storage.Found) error { return storage.ErrUnknown })
	if got := r.ClaimOne(t.Context(), claimRequest("order", 1)); !errors.Is(got.Err, storage.ErrUnknown) {
		t.Errorf("got %+v, want ErrUnknown", got)
	}
	r.store.onReturn(func(string, []storage.Found) error { return nil })
	fence := r.storedRecord(key("order")).Fence
	if got := r.mustGrant(claimRequest("order", 1)); got.Fence != fence {
		t.Errorf("fence %d, want %d", got.Fence, fence)
	}
}

func TestItemErrorFailsOnlyItemsWithTheSameKey(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	r.store.onReturn(func(_ string, found []storage.Found) error {
		found[1] = storage.Found{Err: storage.ErrFull}
		return nil
	})
	got := r.Claim(t.Context(), []claim.Request{claimRequest("a", 1), claimRequest("b", 1), claimRequest("c", 1), claimRequest("b", 2)})
	if decisions(got) != "GRANTED UNDECIDED GRANTED UNDECIDED " || !errors.Is(got[1].Err, storage.ErrFull) || !errors.Is(got[3].Err, storage.ErrFull) {
		t.Errorf("got %+v, want grants for a and c, and ErrFull for both claims of b", got)
	}
	releaseA := newTransition(claim.Release, claimRequest("a", 1), got[0].Fence)
	releaseC := newTransition(claim.Release, claimRequest("c", 1), got[2].Fence)
	replies := r.Transition(t.Context(), []claim.Transition{releaseA, releaseC})
	if replies[0].Status != claim.OK || !errors.Is(replies[1].Err, storage.ErrFull) {
		t.Errorf("replies = %+v, want OK and ErrFull", replies)
	}
}

func TestFailedSecondRoundTripFailsOnlyTheTakeovers(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	seedLapsed(r, claimRequest("lapsed", 1))
	r.store.onCall(func(_ context.Context, method string) error {
		if method == "Replace" {
			return storage.ErrUnavailable
		}
		return nil
	})
	got := r.Claim(t.Context(), []claim.Request{claimRequest("new", 1), claimRequest("lapsed", 2), claimRequest("lapsed", 3), claimRequest("also new", 1)})
	if decisions(got) != "GRANTED UNDECIDED UNDECIDED GRANTED " || !errors.Is(got[1].Err, storage.ErrUnavailable) || !errors.Is(got[2].Err, storage.ErrUnavailable) {
		t.Errorf("got %+v, want grants for the new events and ErrUnavailable for the takeovers", got)
	}
}

func TestTooFewStoreResultsGiveAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	short := &shortStore{r.store.Store}
	r.store.Store = short
	got := r.Claim(t.Context(), []claim.Request{claimRequest("a", 1), claimRequest("b", 1)})
	for _, one := range got {
		if !errors.Is(one.Err, storage.ErrUnknown) {
			t.Errorf("got %+v, want ErrUnknown", one)
		}
	}
}

type shortStore struct{ storage.Store }

func (s *shortStore) InsertOrGet(ctx context.Context, reqs []claim.Request) ([]storage.Found, error) {
	found, err := s.Store.InsertOrGet(ctx, reqs)
	return found[1:], err
}

// Another attempt takes over between the arbiter's read and its write.
func TestLostTakeoverRaceReturnsInProgress(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	seedLapsed(r, claimRequest("order", 1))
	r.store.onReturn(func(method string, found []storage.Found) error {
		if method == "InsertOrGet" {
			r.takeOver(&found[0].Record, claimRequest("order", 3))
		}
		return nil
	})
	before := r.store.roundTrips()
	if got := r.mustClaim(claimRequest("order", 2)); got.Decision != claim.HeldByOther {
		t.Errorf("got %+v, want IN_PROGRESS", got)
	}
	if trips := r.store.roundTrips() - before; trips != 2 {
		t.Errorf("%d round trips, want 2", trips)
	}
}

// takeOver lets another attempt take over directly in the store.
func (r *fixture) takeOver(rec *claim.Record, req claim.Request) {
	r.t.Helper()
	swap := claim.NewSwap(claim.TakeOver, rec, &req)
	if found, err := r.store.Store.Replace(context.Background(), []claim.Swap{swap}); err != nil || !found[0].Applied {
		r.t.Errorf("takeover = %+v, %v, want it applied", found, err)
	}
}

// After each read, another attempt takes the event over and releases it again.
func TestLostRacesAreRetriedUpToALimit(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		lostRaces int64
		granted   bool
		replaces  int64
	}{
		{lostRacesMax, true, lostRacesMax + 1},
		{lostRacesMax + 1, false, lostRacesMax + 1},
	} {
		r := newFixture(t)
		seedReleased(r, claimRequest("order", 1))
		var races atomic.Int64
		r.store.onReturn(func(method string, found []storage.Found) error {
			if method == "InsertOrGet" && races.Add(1) <= c.lostRaces {
				r.takeOver(&found[0].Record, claimRequest("order", 3))
				rec := r.storedRecord(key("order"))
				free := newTransition(claim.Release, claimRequest("order", 3), rec.Fence)
				if _, err := r.store.Store.Transition(context.Background(), []claim.Transition{free}); err != nil {
					t.Error(err)
				}
			}
			return nil
		})
		got := r.ClaimOne(t.Context(), claimRequest("order", 2))
		if c.granted && (got.Err != nil || got.Decision != claim.Granted) {
			t.Errorf("after %d lost races: got %+v, want GRANTED", c.lostRaces, got)
		}
		if !c.granted && !errors.Is(got.Err, storage.ErrUnavailable) {
			t.Errorf("after %d lost races: got %+v, want ErrUnavailable", c.lostRaces, got)
		}
		if n := r.store.swaps.calls.Load(); n != c.replaces {
			t.Errorf("%d replaces, want %d", n, c.replaces)
		}
		if rec := r.storedRecord(key("order")); !c.granted && rec.State != claim.Released {
			t.Errorf("stored state = %v after the failed claim, want RELEASED", rec.State)
		}
	}
}

// The store returns no record, although the event is not too old to insert.
func TestInsertThatReturnsNoRecordIsRetriedUpToALimit(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	var calls atomic.Int64
	r.store.onReturn(func(_ string, found []storage.Found) error {
		if calls.Add(1) <= 2 {
			found[0].Record = claim.Record{}
		}
		return nil
	})
	r.mustGrant(claimRequest("order", 1))
	r.store.onReturn(func(_ string, found []storage.Found) error {
		found[0].Record = claim.Record{}
		return nil
	})
	before := r.store.roundTrips()
	if got := r.ClaimOne(t.Context(), claimRequest("other", 1)); !errors.Is(got.Err, storage.ErrUnavailable) {
		t.Errorf("got %+v, want ErrUnavailable", got)
	}
	if trips := r.store.roundTrips() - before; trips != lostRacesMax+1 {
		t.Errorf("%d round trips, want %d", trips, lostRacesMax+1)
	}
}

// A store that races with another write can leave a transition unapplied, and yet return
// a record that allows it.
func TestUnappliedValidTransitionIsRetriedUpToALimit(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	own := claimRequest("order", 1)
	fence := r.mustGrant(own).Fence
	var calls atomic.Int64
	limit := int64(2)
	inner := r.store.Store
	r.store.Store = &skippingStore{Store: inner, misses: func() bool { return calls.Add(1) <= limit }}
	if got := r.mustTransition(claim.Complete, own, fence); got.Status != claim.OK {
		t.Errorf("after 2 misses: got %+v, want OK", got)
	}
	calls.Store(0)
	limit = 100
	other := claimRequest("other", 1)
	fence = r.mustGrant(other).Fence
	got := r.Transition(t.Context(), []claim.Transition{newTransition(claim.Release, other, fence)})
	if !errors.Is(got[0].Err, storage.ErrUnavailable) {
		t.Errorf("with endless misses: got %+v, want ErrUnavailable", got)
	}
	if calls.Load() != lostRacesMax+1 {
		t.Errorf("%d store calls, want %d", calls.Load(), lostRacesMax+1)
	}
}

// skippingStore returns the stored record without applying the transition while misses is true.
type skippingStore struct {
	storage.Store
	misses func() bool
}

func (s *skippingStore) Transition(ctx context.Context, ts []claim.Transition) ([]storage.Found, error) {
	if s.misses() {
		return s.Get(ctx, []claim.Key{ts[0].Key})
	}
	return s.Store.Transition(ctx, ts)
}

func TestLookupReadsARepeatedKeyOnce(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	seedCompleted(r, claimRequest("a", 1))
	found, err := r.Lookup(t.Context(), []claim.Key{key("a"), key("none"), key("a")})
	if err != nil {
		t.Fatal(err)
	}
	if found[0].Record.State != claim.Completed || found[1].Record.State != claim.Absent || found[2].Record.State != claim.Completed {
		t.Errorf("found = %+v, want completed, absent, completed", found)
	}
	if items := r.store.gets.items.Load(); items != 2 {
		t.Errorf("%d keys were read, want 2", items)
	}
}

// A failure shows as a synctest deadlock.
func TestShutdownFinishesWhenOnlyCanceledCallsAreQueued(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, func(c *Config) { c.Senders, c.SendersFull = 1, 4 })
		g := r.blockStore()
		busy := r.claimAsync(t.Context(), claimRequest("busy", 1))
		synctest.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		canceled := r.claimAsync(ctx, claimRequest("left", 1))
		synctest.Wait()
		cancel()
		<-canceled
		stopped := make(chan struct{})
		go func() { defer close(stopped); r.stop() }()
		synctest.Wait()
		close(g)
		<-busy
		<-stopped
	})
}
