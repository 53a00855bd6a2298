package arbiter

import (
	"context"
	"errors"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// ClaimWait is a long poll: while another attempt holds the event, the caller waits, and the
// arbiter polls the store for it. claimRequest(event, n) and longLease(event, n) claim as attempt n.

// waitResult is the result of one long poll.
type waitResult struct {
	Answered
	took, lastSent time.Duration // from the start to the return, and to the last claim sent
}

// startWait starts a long poll. It returns once the poll is blocked or has finished.
func (r *fixture) startWait(ctx context.Context, req claim.Request, wait time.Duration) <-chan waitResult {
	got := make(chan waitResult, 1)
	start := time.Now()
	go func() {
		var lastSent time.Duration
		ans := r.ClaimWait(ctx, req, wait, func() { lastSent = time.Since(start) })
		// The store counts in microseconds, the timers in nanoseconds.
		got <- waitResult{ans, time.Since(start).Truncate(time.Microsecond), lastSent}
	}()
	synctest.Wait()
	return got
}

// want checks the decision and how long the poll took.
func (w waitResult) want(t *testing.T, decision claim.Decision, took time.Duration) {
	t.Helper()
	if w.Err != nil || w.Decision != decision || w.took != took {
		t.Errorf("got %v (%v) after %v, want %v after %v", w.Decision, w.Err, w.took, decision, took)
	}
}

// newBubbleFixture creates a fixture whose store and timers share the synctest clock.
// The fixed jitter keeps polls from falling within pollMin before a lease's end, which
// would delay the next poll past that end.
func newBubbleFixture(t *testing.T, edit ...func(*Config)) *fixture {
	t.Helper()
	fixedJitter := func(c *Config) { c.Rand = func() float64 { return 0.37 } }
	return newFixtureWithClock(t, time.Now, append([]func(*Config){fixedJitter}, edit...)...)
}

// longLease is a request whose lease outlasts every wait.
func longLease(event string, n int) claim.Request {
	req := claimRequest(event, n)
	req.Lease = time.Hour
	return req
}

func TestWaitReturnsAtOnceWithoutAnotherHolderOrATimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t)
		(<-r.startWait(t.Context(), claimRequest("order", 1), time.Minute)).want(t, claim.Granted, 0)
		(<-r.startWait(t.Context(), claimRequest("order", 1), time.Minute)).want(t, claim.Granted, 0)
		(<-r.startWait(t.Context(), claimRequest("order", 2), 0)).want(t, claim.HeldByOther, 0)
		if s := r.Stats(); s.Waiters != 0 || s.WatchedKeys != 0 || s.Polls != 0 {
			t.Errorf("stats = %+v, want no waiters, watched keys or polls", s)
		}
	})
}

func TestWaiterGetsTheResultAsSoonAsTheHolderCompletes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t)
		own := longLease("order", 1)
		fence := r.mustGrant(own).Fence
		got := r.startWait(t.Context(), claimRequest("order", 2), time.Minute)
		time.Sleep(time.Second)
		r.mustTransition(claim.Complete, own, fence)
		w := <-got
		w.want(t, claim.Duplicate, time.Second)
		if string(w.Completion.Body) != "done" {
			t.Errorf("the waiter got %+v, want the stored result", w)
		}
	})
}

// A one-shot claim carries its result in Record, and so completes the event.
func TestOneShotCompletionWakesTheWaiter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t)
		own := longLease("order", 1)
		r.mustGrant(own)
		got := r.startWait(t.Context(), claimRequest("order", 2), time.Minute)
		own.Record = completion("done")
		r.mustGrant(own)
		(<-got).want(t, claim.Duplicate, 0)
	})
}

func TestEachReleaseGrantsExactlyOneWaiter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t)
		const waiters = 20
		holder := longLease("order", 0)
		fence := r.mustGrant(holder).Fence
		got := make(chan waitResult, waiters)
		for n := range waiters {
			go func() {
				ans := r.ClaimWait(t.Context(), longLease("order", n+1), claim.WaitMax, func() {})
				got <- waitResult{Answered: ans}
			}()
		}
		synctest.Wait()
		for n := range waiters {
			time.Sleep(time.Second / 4)
			before := r.store.inserts.items.Load()
			r.mustTransition(claim.Release, holder, fence)
			synctest.Wait()
			if len(got) != 1 {
				t.Fatalf("after release %d: %d waiters returned, want 1", n, len(got))
			}
			w := <-got
			if w.Decision != claim.Granted || w.Takeover != claim.AttemptReleased || w.Fence <= fence {
				t.Fatalf("the waiter got %+v, want a grant after a release with a higher fence", w)
			}
			if items := r.store.inserts.items.Load() - before; items != 1 {
				t.Errorf("after release %d: %d claims reached the store, want 1", n, items)
			}
			fence = w.Fence
			rec := r.storedRecord(key("order"))
			holder = longLease("order", 0)
			holder.Attempt = rec.AttemptID
		}
	})
}

func TestWaiterTakesOverTheInstantTheLeaseExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t)
		own := claimRequest("order", 1)
		own.Lease = 2345 * time.Millisecond
		r.mustGrant(own)
		got := r.startWait(t.Context(), claimRequest("order", 2), time.Minute)
		w := <-got
		w.want(t, claim.Granted, own.Lease)
		if w.Takeover != claim.LeaseLapsed {
			t.Errorf("the waiter got %+v, want a takeover of an expired lease", w)
		}
	})
}

// The HOLD policy allows no takeover. An expired lease leaves the event in doubt, for an operator.
func TestWaitersGetInDoubtWhenALeaseExpiresUnderHold(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t)
		own := claimRequest("order", 1)
		own.Lease, own.Policy.Hold = time.Second, true
		r.mustGrant(own)
		first, second := r.startWait(t.Context(), claimRequest("order", 2), time.Minute), r.startWait(t.Context(), claimRequest("order", 3), time.Minute)
		(<-first).want(t, claim.Doubtful, time.Second)
		(<-second).want(t, claim.Doubtful, time.Second)
	})
}

func TestWaiterWaitsForAnExtendedLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t)
		own := claimRequest("order", 1)
		own.Lease = 10 * time.Second
		fence := r.mustGrant(own).Fence
		got := r.startWait(t.Context(), claimRequest("order", 2), claim.WaitMax)
		time.Sleep(9 * time.Second)
		extend := newTransition(claim.Extend, own, fence)
		extend.Lease = 10 * time.Second
		r.Transition(t.Context(), []claim.Transition{extend})
		// The lease was extended by 10 s after 9 s.
		(<-got).want(t, claim.Granted, 19*time.Second)
	})
}

// The holder renews its lease after a poll has seen it expire, but before the waiter claims.
func TestWaiterIsNotGrantedALeaseRenewedAfterThePoll(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t)
		own := claimRequest("order", 1)
		own.Lease = 3 * time.Second
		r.mustGrant(own)
		expiriesSeen := 0
		r.store.onReturn(func(method string, found []storage.Found) error {
			if method == "Get" && found[0].Record.Lapsed(found[0].Now) {
				if expiriesSeen++; expiriesSeen == 1 {
					r.ClaimOne(t.Context(), own) // renewed: the same grant again
				}
			}
			return nil
		})
		got := r.startWait(t.Context(), claimRequest("order", 2), claim.WaitMax)
		// The waiter gets the event when the second lease of 3 s expires.
		(<-got).want(t, claim.Granted, 6*time.Second)
		if expiriesSeen != 2 {
			t.Errorf("polls saw the lease expire %d times, want 2", expiriesSeen)
		}
	})
}

func TestCompletionOnAnotherServerIsFoundByOnePollPerKey(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	var mu sync.Mutex
	rnd := rand.New(rand.NewPCG(seed, 1))
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t, func(c *Config) {
			c.Rand = func() float64 {
				mu.Lock()
				defer mu.Unlock()
				return rnd.Float64()
			}
		})
		const waiters = 50
		own := longLease("order", 1)
		fence := r.mustGrant(own).Fence
		got := make([]<-chan waitResult, waiters)
		for n := range got {
			got[n] = r.startWait(t.Context(), claimRequest("order", n+2), claim.WaitMax)
		}
		claimsBefore := r.store.inserts.items.Load()
		time.Sleep(10 * time.Second)
		complete := newTransition(claim.Complete, own, fence)
		if _, err := r.store.Store.Transition(t.Context(), []claim.Transition{complete}); err != nil {
			t.Fatal(err)
		}
		for _, g := range got {
			w := <-g
			if w.Decision != claim.Duplicate || w.took < 10*time.Second || w.took > 10*time.Second+PollMax {
				t.Fatalf("the waiter got %+v, want DUPLICATE within PollMax of the completion", w)
			}
		}
		polls := r.store.gets.items.Load()
		// The key is polled every PollMax/2 to PollMax (250-500 ms), however many waiters it has.
		if least, most := int64(20), int64(10*time.Second/(PollMax/2))+2; polls < least || polls > most {
			t.Errorf("%d polls in 10 s, want %d to %d", polls, least, most)
		}
		if now := r.store.inserts.items.Load(); now != claimsBefore {
			t.Errorf("waiters sent %d claims while they waited, want 0", now-claimsBefore)
		}
	})
}

func TestOneStoreReadServesAThousandWaiters(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t, func(c *Config) { c.WaitersPerKeyMax = 2000 })
		const waiters = 1000
		own := longLease("order", 1)
		fence := r.mustGrant(own).Fence
		got := make(chan Answered, waiters)
		for n := range waiters {
			go func() { got <- r.ClaimWait(t.Context(), claimRequest("order", n+2), claim.WaitMax, func() {}) }()
		}
		synctest.Wait()
		if n := r.Stats().Waiters; n != waiters {
			t.Fatalf("%d waiters, want %d", n, waiters)
		}
		reads, claims := r.store.gets.items.Load(), r.store.inserts.items.Load()
		r.mustTransition(claim.Complete, own, fence)
		synctest.Wait()
		for range waiters {
			if ans := <-got; ans.Decision != claim.Duplicate {
				t.Fatalf("a waiter got %+v, want DUPLICATE", ans)
			}
		}
		reads, claims = r.store.gets.items.Load()-reads, r.store.inserts.items.Load()-claims
		if reads != 1 || claims != 0 {
			t.Errorf("%d reads and %d claims for %d waiters, want 1 and 0", reads, claims, waiters)
		}
		if s := r.Stats(); s.Waiters != 0 || s.WatchedKeys != 0 {
			t.Errorf("stats = %+v, want no waiters or watched keys", s)
		}
	})
}

func TestCallerBeyondTheWaiterLimitsReturnsWithoutWaiting(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t, func(c *Config) { c.WaitersPerKeyMax, c.WaitersMax = 2, 4 })
		r.mustGrant(longLease("a", 1))
		r.mustGrant(longLease("b", 1))
		ctx, cancel := context.WithCancel(t.Context())
		var held []<-chan waitResult
		for n, event := range []string{"a", "a", "b"} {
			held = append(held, r.startWait(ctx, claimRequest(event, n+2), claim.WaitMax))
		}
		(<-r.startWait(t.Context(), claimRequest("a", 9), claim.WaitMax)).want(t, claim.HeldByOther, 0) // the key's limit of 2 is reached
		more := r.startWait(ctx, claimRequest("b", 9), claim.WaitMax)
		(<-r.startWait(t.Context(), claimRequest("c", 9), claim.WaitMax)).want(t, claim.Granted, 0) // the total of 4 is reached, but c is free
		(<-r.startWait(t.Context(), claimRequest("c", 8), claim.WaitMax)).want(t, claim.HeldByOther, 0)
		// Refused were the third waiter on a, and both callers of c.
		if s := r.Stats(); s.Waiters != 4 || s.WaitersRefused != 3 || s.WatchedKeys != 2 {
			t.Errorf("stats = %+v, want 4 waiters on 2 keys and 3 refused", s)
		}
		cancel()
		for _, h := range append(held, more) {
			if w := <-h; !errors.Is(w.Err, context.Canceled) || !errors.Is(w.Err, ErrNotSent) || w.took != 0 {
				t.Errorf("a canceled waiter got %+v, want Canceled and ErrNotSent at once", w)
			}
		}
		synctest.Wait()
		if s := r.Stats(); s.Waiters != 0 || s.WatchedKeys != 0 {
			t.Errorf("after cancellation: stats = %+v, want no waiters or watched keys", s)
		}
	})
}

// A wait is also capped at WaitMax.
func TestWaitThatTimesOutReturnsAFreshDecision(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t)
		r.mustGrant(longLease("order", 1))
		w := <-r.startWait(t.Context(), claimRequest("order", 2), 7*time.Second)
		w.want(t, claim.HeldByOther, 7*time.Second)
		if w.RetryAfter != time.Hour-7*time.Second {
			t.Errorf("RetryAfter = %v, want the 59m53s left of the lease", w.RetryAfter)
		}
		(<-r.startWait(t.Context(), claimRequest("order", 2), time.Hour)).want(t, claim.HeldByOther, claim.WaitMax)
	})
}

func TestGrantSkipsACanceledWaiter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t)
		own := longLease("order", 1)
		fence := r.mustGrant(own).Fence
		ctx, cancel := context.WithCancel(t.Context())
		canceled := r.startWait(ctx, longLease("order", 2), claim.WaitMax)
		next := r.startWait(t.Context(), longLease("order", 3), claim.WaitMax)
		// Cancel when the poll has seen the release and is about to wake the first waiter.
		r.store.onReturn(func(method string, _ []storage.Found) error {
			if method == "Get" {
				cancel()
			}
			return nil
		})
		r.mustTransition(claim.Release, own, fence)
		if w := <-canceled; !errors.Is(w.Err, context.Canceled) {
			t.Errorf("the canceled waiter got %+v, want Canceled", w)
		}
		(<-next).want(t, claim.Granted, 0)
		if rec := r.storedRecord(key("order")); rec.AttemptID != attempt(3) || rec.Attempt != 2 {
			t.Errorf("record = %+v, want the next waiter's attempt as the second grant", rec)
		}
	})
}

func TestOnlyOneWaiterClaimsAtATime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t)
		own := longLease("order", 1)
		fence := r.mustGrant(own).Fence
		first := r.startWait(t.Context(), longLease("order", 2), claim.WaitMax)
		second := r.startWait(t.Context(), longLease("order", 3), claim.WaitMax)
		g := make(gate)
		r.store.onCall(func(_ context.Context, method string) error {
			if method == "InsertOrGet" {
				<-g
			}
			return nil
		})
		before := r.store.inserts.items.Load()
		polls := r.Stats().Polls
		r.mustTransition(claim.Release, own, fence)
		time.Sleep(3 * time.Second)
		if polled := r.Stats().Polls - polls; polled < 6 {
			t.Errorf("%d polls in 3 s, want at least 6", polled)
		}
		if s := r.Stats().Claims; s.Queued != 0 || r.store.inserts.items.Load()-before != 1 {
			t.Errorf("%d claims were sent and %d are queued, want 1 and 0", r.store.inserts.items.Load()-before, s.Queued)
		}
		close(g)
		(<-first).want(t, claim.Granted, 3*time.Second)
		(<-second).want(t, claim.HeldByOther, claim.WaitMax)
	})
}

func TestNextWaiterClaimsWhenTheFirstOnesClaimFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t)
		own := longLease("order", 1)
		fence := r.mustGrant(own).Fence
		first := r.startWait(t.Context(), longLease("order", 2), claim.WaitMax)
		second := r.startWait(t.Context(), longLease("order", 3), claim.WaitMax)
		failed := false
		r.store.onCall(func(_ context.Context, method string) error {
			if method == "InsertOrGet" && !failed {
				failed = true
				return storage.ErrUnavailable
			}
			return nil
		})
		r.mustTransition(claim.Release, own, fence)
		if w := <-first; !errors.Is(w.Err, storage.ErrUnavailable) {
			t.Errorf("the first waiter got %+v, want ErrUnavailable", w)
		}
		(<-second).want(t, claim.Granted, 0)
	})
}

func TestWaiterKeepsPollingThroughAStoreOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t)
		own := claimRequest("order", 1)
		own.Lease = time.Second
		r.mustGrant(own)
		got := r.startWait(t.Context(), claimRequest("order", 2), claim.WaitMax)
		r.store.onCall(func(context.Context, string) error { return storage.ErrUnavailable })
		time.Sleep(10 * time.Second)
		if polls := r.Stats().Polls; polls < 20 || polls > 45 {
			t.Errorf("%d polls in the 10 s outage, want 20 to 45", polls)
		}
		r.store.onCall(func(context.Context, string) error { return nil })
		if w := <-got; w.Decision != claim.Granted || w.took > 10*time.Second+PollMax {
			t.Errorf("the waiter got %+v, want GRANTED within PollMax of the recovery", w)
		}
	})
}

// The holder completes between a caller's first decision and the start of its wait. The
// caller must not sleep until the next poll, whether or not the key already has a waiter.
func TestCompletionJustBeforeTheWaitIsNotMissed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t)
		for _, others := range []int{0, 1} {
			event := "order " + strconv.Itoa(others)
			own := longLease(event, 1)
			fence := r.mustGrant(own).Fence
			var got []<-chan waitResult
			for n := range others {
				got = append(got, r.startWait(t.Context(), claimRequest(event, n+2), claim.WaitMax))
			}
			once := sync.OnceFunc(func() {
				r.mustTransition(claim.Complete, own, fence)
				// This runs on a sender's goroutine. Let an existing watch poll before the sender returns.
				for r.Stats().Polls < int64(others) {
					time.Sleep(time.Microsecond)
				}
			})
			r.store.onReturn(func(method string, _ []storage.Found) error {
				if method == "InsertOrGet" {
					once()
				}
				return nil
			})
			got = append(got, r.startWait(t.Context(), claimRequest(event, 9), claim.WaitMax))
			for _, g := range got {
				if w := <-g; w.Decision != claim.Duplicate || w.took > time.Millisecond {
					t.Errorf("with %d other waiters: got %+v, want DUPLICATE within 1 ms", others, w)
				}
			}
		}
	})
}

func TestTwoWaitersOfOneAttemptGetTheSameGrant(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t)
		own := longLease("order", 1)
		fence := r.mustGrant(own).Fence
		first := r.startWait(t.Context(), longLease("order", 2), claim.WaitMax)
		resent := r.startWait(t.Context(), longLease("order", 2), claim.WaitMax)
		r.mustTransition(claim.Release, own, fence)
		a, b := <-first, <-resent
		a.want(t, claim.Granted, 0)
		b.want(t, claim.Granted, 0)
		if a.Fence != b.Fence {
			t.Errorf("one attempt got fences %d and %d, want the same", a.Fence, b.Fence)
		}
	})
}

// A poll sees that a waiter's attempt holds the grant. Before the waiter wakes, that
// attempt releases and another one takes the event.
func TestStalePollResultDoesNotGrantAWaiter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t)
		own := longLease("order", 1)
		fence := r.mustGrant(own).Fence
		first := r.startWait(t.Context(), longLease("order", 2), claim.WaitMax)
		resent := r.startWait(t.Context(), longLease("order", 2), claim.WaitMax)
		r.store.onReturn(func(method string, found []storage.Found) error {
			if rec := &found[0].Record; method == "Get" && rec.AttemptID == attempt(2) {
				r.store.onReturn(func(string, []storage.Found) error { return nil })
				r.mustTransition(claim.Release, longLease("order", 2), rec.Fence)
				r.mustGrant(longLease("order", 3))
			}
			return nil
		})
		r.mustTransition(claim.Release, own, fence)
		(<-first).want(t, claim.Granted, 0)
		(<-resent).want(t, claim.HeldByOther, claim.WaitMax)
	})
}

// A grant is never older than that callback, however long the store then takes. Here the holder
// releases after 7 s, and the waiter's claim takes 2 s.
func TestWaitCallsBackJustBeforeEachClaimItSends(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t)
		own := longLease("order", 1)
		fence := r.mustGrant(own).Fence
		got := r.startWait(t.Context(), claimRequest("order", 2), claim.WaitMax)
		r.store.onCall(func(_ context.Context, method string) error {
			if method == "InsertOrGet" {
				time.Sleep(2 * time.Second)
			}
			return nil
		})
		time.Sleep(7 * time.Second)
		r.mustTransition(claim.Release, own, fence)
		w := <-got
		w.want(t, claim.Granted, 9*time.Second)
		if w.lastSent != 7*time.Second {
			t.Errorf("the last claim was sent after %v, want 7s", w.lastSent)
		}
		for _, wait := range []time.Duration{0, claim.WaitMax} {
			if w := <-r.startWait(t.Context(), claimRequest("other", 1), wait); w.Decision != claim.Granted || w.lastSent != 0 || w.took != 2*time.Second {
				t.Errorf("for a free key: got %+v, want a grant sent at once that took 2 s", w)
			}
		}
	})
}

// Holders release or vanish, and callers time out. No caller may hang.
func TestRandomWaitersNeverHoldOverlappingGrants(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleFixture(t)
		const keys, callers = 5, 200
		var wg sync.WaitGroup
		var mu sync.Mutex
		fences := map[claim.Key]claim.Fence{}
		ends := map[claim.Key]time.Time{} // when each key's latest grant expires or was released
		for n := range callers {
			rnd := rand.New(rand.NewPCG(seed, uint64(n)))
			wg.Go(func() {
				req := claimRequest(strconv.Itoa(n%keys), n+1)
				req.Lease = time.Second + time.Duration(rnd.IntN(3000))*time.Millisecond
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(1+rnd.IntN(60_000))*time.Millisecond)
				defer cancel()
				ans := r.ClaimWait(ctx, req, claim.WaitMax, func() {})
				if ans.Err != nil && !errors.Is(ans.Err, context.DeadlineExceeded) {
					t.Errorf("ClaimWait failed with %v, want only deadline errors", ans.Err)
				}
				if ans.Err != nil || ans.Decision != claim.Granted {
					return
				}
				mu.Lock()
				if ans.Fence <= fences[req.Key] || time.Until(ends[req.Key]) > time.Microsecond {
					t.Errorf("a grant has fence %d after %d, with %v left of the previous lease; want a higher fence and no overlap", ans.Fence, fences[req.Key], time.Until(ends[req.Key]))
				}
				fences[req.Key], ends[req.Key] = ans.Fence, time.Now().Add(ans.Lease)
				mu.Unlock()
				time.Sleep(time.Duration(rnd.IntN(1000)) * time.Millisecond)
				if rnd.IntN(3) == 0 {
					return // vanish
				}
				mu.Lock()
				ends[req.Key] = time.Now()
				mu.Unlock()
				r.Transition(t.Context(), []claim.Transition{newTransition(claim.Release, req, ans.Fence)})
			})
		}
		wg.Wait()
		synctest.Wait()
		if s := r.Stats(); s.Waiters != 0 || s.WatchedKeys != 0 {
			t.Errorf("stats = %+v, want no waiters or watched keys", s)
		}
		if len(fences) != keys {
			t.Errorf("%d of %d keys were granted", len(fences), keys)
		}
	})
}
