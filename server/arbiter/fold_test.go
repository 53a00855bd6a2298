package arbiter

import (
	"context"
	"math/rand/v2"
	"reflect"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage/claim"
)

// The arbiter "folds" the items of a batch that share a key: it sends the key to the store
// once, and decides the other items from the same record. claimRequest(event, n) is a claim by
// attempt n. A sender is a goroutine that takes batches of queued calls to the store.

func TestRepeatedKeyInABatchIsSentToTheStoreOnce(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	got := r.Claim(t.Context(), []claim.Request{claimRequest("a", 1), claimRequest("b", 2), claimRequest("a", 3), claimRequest("a", 1)})
	if d := decisions(got); d != "GRANTED GRANTED IN_PROGRESS GRANTED " {
		t.Errorf("decisions = %q, want grants for all but the second attempt on key a", d)
	}
	if got[3].Fence != got[0].Fence {
		t.Errorf("the repeated attempt has fence %d, want %d", got[3].Fence, got[0].Fence)
	}
	if calls, items := r.store.inserts.calls.Load(), r.store.inserts.items.Load(); calls != 1 || items != 2 {
		t.Errorf("%d store calls with %d items, want 1 with 2", calls, items)
	}
	if s := r.Stats().Claims; s.Folded != 2 || s.Items != 4 || s.Batches != 1 {
		t.Errorf("stats = %+v, want 2 folded items of 4 in 1 batch", s)
	}
}

func TestItemsOfOneKeyWriteInOrderAndSeeEarlierWrites(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	seedLapsed(r, claimRequest("order", 1))
	// A claim with a Record carries its result, and completes the event if it is granted.
	oneShot := claimRequest("order", 3)
	oneShot.Record = completion("done")
	got := r.Claim(t.Context(), []claim.Request{claimRequest("order", 2), oneShot, claimRequest("order", 2)})
	if d := decisions(got); d != "GRANTED IN_PROGRESS GRANTED " || got[0].Takeover != claim.LeaseLapsed {
		t.Errorf("decisions = %q with takeover %v, want attempt 2 to take over the expired lease and attempt 3 to wait", d, got[0].Takeover)
	}
	own := claimRequest("order", 2)
	own.Record = completion("done")
	got = r.Claim(t.Context(), []claim.Request{claimRequest("order", 2), own, claimRequest("order", 4)})
	if d := decisions(got); d != "GRANTED GRANTED DUPLICATE " || !got[1].Recorded {
		t.Errorf("decisions = %q, want two grants, the second recorded, and then a duplicate", d)
	}

	other := claimRequest("transitions", 1)
	fence := r.mustGrant(other).Fence
	var ts []claim.Transition
	for _, kind := range []claim.TransitionKind{claim.Extend, claim.Release, claim.Extend, claim.Complete, claim.Complete, claim.Release} {
		ts = append(ts, newTransition(kind, other, fence))
	}
	var statuses []claim.Status
	for _, reply := range r.Transition(t.Context(), ts) {
		statuses = append(statuses, reply.Status)
	}
	// A released grant can no longer be extended but can be completed, and a completed one cannot be released.
	if want := []claim.Status{claim.OK, claim.OK, claim.Stale, claim.OK, claim.OK, claim.Stale}; !reflect.DeepEqual(statuses, want) {
		t.Errorf("statuses = %v, want %v", statuses, want)
	}
}

func TestQueuedCallersOfOneKeyShareOneStoreItem(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, func(c *Config) { c.Senders = 1 })
		g := r.blockStore()
		first := r.claimAsync(t.Context(), claimRequest("busy", 1)) // occupies the only sender
		synctest.Wait()
		var others []<-chan []Answered
		for n := range 20 {
			others = append(others, r.claimAsync(t.Context(), claimRequest("order", n), claimRequest("own "+strconv.Itoa(n), n)))
		}
		synctest.Wait()
		close(g)
		<-first
		grants := 0
		for _, o := range others {
			got := <-o
			if got[0].Decision == claim.Granted {
				grants++
			} else if got[0].Decision != claim.HeldByOther {
				t.Errorf("shared key: got %v, want GRANTED or IN_PROGRESS", got[0])
			}
			if got[1].Decision != claim.Granted {
				t.Errorf("the caller's own key: got %v, want GRANTED", got[1])
			}
		}
		if grants != 1 {
			t.Errorf("%d grants of the shared key, want 1", grants)
		}
		// The first call has the busy key. The second has the shared key once, and the 20 callers' own keys.
		if calls, items := r.store.inserts.calls.Load(), r.store.inserts.items.Load(); calls != 2 || items != 1+1+20 {
			t.Errorf("%d store calls with %d items, want 2 with 22", calls, items)
		}
	})
}

// Three calls of 200 items need two batches, because a batch holds at most 500.
func TestCallsAreJoinedOnlyUpToTheBatchLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, func(c *Config) { c.Senders = 1 })
		g := r.blockStore()
		busy := r.claimAsync(t.Context(), claimRequest("busy", 1))
		synctest.Wait()
		var calls []<-chan []Answered
		for n := range 3 {
			reqs := make([]claim.Request, 200)
			for i := range reqs {
				reqs[i] = claimRequest(strconv.Itoa(n*len(reqs)+i), 1)
			}
			calls = append(calls, r.claimAsync(t.Context(), reqs...))
			synctest.Wait()
		}
		close(g)
		<-busy
		for _, c := range calls {
			for i, got := range <-c {
				if got.Err != nil || got.Decision != claim.Granted {
					t.Fatalf("item %d = %+v, want GRANTED", i, got)
				}
			}
		}
		// The busy claim is one more item, in a batch of its own.
		if s := r.Stats().Claims; s.Batches != 3 || s.Items != 601 {
			t.Errorf("stats = %+v, want 601 items in 3 batches", s)
		}
	})
}

// Two callers share a batch. One of them needs a second round trip, for a takeover.
func TestDecidedCallerDoesNotWaitForAnothersSecondRoundTrip(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, func(c *Config) { c.Senders = 1 })
		seedLapsed(r, claimRequest("lapsed", 1))
		replaceGate, firstGate := make(gate), make(gate)
		r.store.onCall(func(_ context.Context, method string) error {
			<-firstGate
			if method == "Replace" {
				<-replaceGate
			}
			return nil
		})
		busy := r.claimAsync(t.Context(), claimRequest("busy", 1))
		synctest.Wait()
		slow, fast := r.claimAsync(t.Context(), claimRequest("lapsed", 2)), r.claimAsync(t.Context(), claimRequest("new", 1))
		synctest.Wait()
		close(firstGate)
		<-busy
		synctest.Wait()
		if len(fast) != 1 || len(slow) != 0 {
			t.Errorf("during the second round trip: %d fast and %d slow callers have returned, want 1 and 0", len(fast), len(slow))
		}
		close(replaceGate)
		if got := <-slow; got[0].Decision != claim.Granted || (<-fast)[0].Decision != claim.Granted {
			t.Errorf("the takeover got %+v, want both callers granted", got)
		}
	})
}

// A batch that writes one key 499 times needs 499 round trips. A later caller joins the next one.
func TestLongRunOfWritesToOneKeyDoesNotBlockOtherCallers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, func(c *Config) { c.Senders = 1 })
		own, other := claimRequest("much", 1), claimRequest("other", 2)
		fences := []claim.Fence{r.mustGrant(own).Fence, r.mustGrant(other).Fence}
		ts := make([]claim.Transition, claim.BatchItemsMax-1)
		for i := range ts {
			ts[i] = newTransition(claim.Extend, own, fences[0])
		}
		steps := make(chan struct{})
		r.store.onCall(func(context.Context, string) error { <-steps; return nil })
		long := make(chan []Replied, 1)
		go func() { long <- r.Transition(t.Context(), ts) }()
		steps <- struct{}{}
		synctest.Wait() // the long batch's second round trip is in flight
		short := make(chan []Replied, 1)
		go func() {
			short <- r.Transition(t.Context(), []claim.Transition{newTransition(claim.Complete, other, fences[1])})
		}()
		synctest.Wait()
		steps <- struct{}{} // the second round trip
		steps <- struct{}{} // the third includes the other caller
		synctest.Wait()
		select {
		case got := <-short:
			if got[0].Status != claim.OK {
				t.Errorf("the short call got %+v, want OK", got)
			}
		default:
			t.Error("the short call waits for the long one")
		}
		close(steps)
		for i, got := range <-long {
			if got.Status != claim.OK {
				t.Fatalf("item %d = %+v, want OK", i, got)
			}
		}
		if calls := r.store.transitions.calls.Load(); calls != int64(len(ts)) {
			t.Errorf("%d store calls, want %d: the short call needs no extra one", calls, len(ts))
		}
	})
}

func TestRandomBatchesGiveTheSameResultsAsSingleCalls(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	rnd := rand.New(rand.NewPCG(seed, 0))
	for range 60 {
		batched, single := newFixture(t), newFixture(t)
		for range 30 {
			step := time.Duration(rnd.IntN(4)) * claim.LeaseDefault / 2
			if rnd.IntN(12) == 0 {
				step = claim.RetentionDefault
			} else if rnd.IntN(6) == 0 {
				step = claim.RetentionDefault / claim.SlideShare
			}
			batched.clock.Advance(step)
			single.clock.Advance(step)
			if rnd.IntN(2) == 0 {
				checkSameDecisions(t, batched, single, randomClaims(rnd))
			} else {
				checkSameReplies(t, batched, single, randomTransitions(rnd, single))
			}
		}
		batched.stop()
		single.stop()
	}
}

func randomClaims(rnd *rand.Rand) []claim.Request {
	reqs := make([]claim.Request, 1+rnd.IntN(12))
	for i := range reqs {
		reqs[i] = claimRequest(strconv.Itoa(rnd.IntN(3)), rnd.IntN(4))
		reqs[i].Policy.Hold = rnd.IntN(8) == 0
		reqs[i].Sliding = rnd.IntN(2) == 0
		reqs[i].Policy.AttemptsMax = uint32(rnd.IntN(4))
		if rnd.IntN(3) == 0 {
			reqs[i].Record = completion(strconv.Itoa(rnd.IntN(2)))
		}
		if rnd.IntN(4) == 0 {
			reqs[i].Digests = []claim.Digest{{Scheme: "s" + strconv.Itoa(rnd.IntN(2)), Value: []byte{byte(rnd.IntN(2))}}}
			reqs[i].AcceptNoCommonScheme = rnd.IntN(2) == 0
		}
	}
	return reqs
}

func randomTransitions(rnd *rand.Rand, r *fixture) []claim.Transition {
	ts := make([]claim.Transition, 1+rnd.IntN(12))
	for i := range ts {
		rec := r.storedRecord(key(strconv.Itoa(rnd.IntN(3))))
		own := claim.Request{Key: key(strconv.Itoa(rnd.IntN(3))), Attempt: rec.AttemptID}
		if rnd.IntN(8) > 0 {
			own.Key = rec.Key
		}
		ts[i] = newTransition(claim.TransitionKind(1+rnd.IntN(3)), own, rec.Fence)
		if ts[i].Completion != nil && rnd.IntN(2) == 0 {
			ts[i].Completion = completion(strconv.Itoa(rnd.IntN(2)))
		}
	}
	return ts
}

func checkSameDecisions(t *testing.T, batched, single *fixture, reqs []claim.Request) {
	t.Helper()
	for i, got := range batched.Claim(t.Context(), reqs) {
		want := single.ClaimOne(t.Context(), reqs[i])
		if got.Err != nil || want.Err != nil || !reflect.DeepEqual(got.Answer, want.Answer) {
			t.Fatalf("item %d of %+v:\n got %+v\nwant %+v", i, reqs, got, want)
		}
	}
}

func checkSameReplies(t *testing.T, batched, single *fixture, ts []claim.Transition) {
	t.Helper()
	for i, got := range batched.Transition(t.Context(), ts) {
		want := single.Transition(t.Context(), ts[i:i+1])[0]
		if got.Err != nil || want.Err != nil || !reflect.DeepEqual(got.Reply, want.Reply) {
			t.Fatalf("item %d of %+v:\n got %+v\nwant %+v", i, ts, got, want)
		}
	}
}

// 64 callers race on two arbiters over one store, for a new event and for a takeover.
func TestRacingCallersOnTwoArbitersGetExactlyOneGrant(t *testing.T) {
	t.Parallel()
	const callers, rounds = 64, 200
	first := newFixture(t)
	second := newFixture(t, func(c *Config) { c.Store = first.store })
	for round := range rounds {
		event := strconv.Itoa(round)
		for _, takeover := range []claim.Takeover{claim.NoTakeover, claim.LeaseLapsed} {
			got := make([]Answered, callers)
			var wg sync.WaitGroup
			for n := range callers {
				wg.Go(func() {
					a := []*fixture{first, second}[n%2]
					got[n] = a.ClaimOne(t.Context(), claimRequest(event, int(takeover)*callers+n))
				})
			}
			wg.Wait()
			checkOneGrant(t, got, takeover)
			first.clock.Advance(claim.LeaseDefault)
		}
	}
}

func checkOneGrant(t *testing.T, got []Answered, takeover claim.Takeover) {
	t.Helper()
	grants := 0
	for n, ans := range got {
		switch {
		case ans.Err != nil:
			t.Fatalf("caller %d: %v", n, ans.Err)
		case ans.Decision == claim.Granted && ans.Takeover == takeover:
			grants++
		case ans.Decision != claim.HeldByOther:
			t.Fatalf("caller %d got %+v, want IN_PROGRESS or the expected grant", n, ans)
		}
	}
	if grants != 1 {
		t.Fatalf("%d grants, want 1", grants)
	}
}

func TestKeysWithCollidingHashesStayDistinct(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	b := newBatch(r.claims)
	c := &call[claim.Request, Answered]{}
	for i := range 8 {
		req := claimRequest(strconv.Itoa(i%4), i)
		req.Key.Tenant = claim.TenantID(i % 2)
		c.reqs = append(c.reqs, req)
	}
	c.remaining = len(c.reqs)
	b.add(c)
	b.groupByKey()
	if len(b.heads) != 4 {
		t.Errorf("%d key groups, want 4", len(b.heads))
	}
	for i := range b.hashes {
		b.hashes[i] = 42
	}
	for i := range int32(8) {
		for j := range int32(8) {
			if b.sameKey(i, j) != (c.reqs[i].Key == c.reqs[j].Key) {
				t.Errorf("sameKey(%d, %d) = %v, want the opposite", i, j, b.sameKey(i, j))
			}
		}
	}
}
