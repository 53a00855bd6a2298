package storagetest

import (
	"fmt"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// These cases cover Store.Transition, which applies the calls of a grant's owner: complete, extend,
// release and abandon. A client abandons an attempt whose handler never ran.
var transitionCases = []testCase{
	{"transition/every-guard-at-every-boundary", transitionMatrix},
	{"transition/absent", func(e *env) {
		unstored := claim.Fresh(new(request("a", 1)), e.now(), 0)
		for _, t := range []claim.Transition{complete(unstored, result("one")), extend(unstored, time.Minute), release(unstored), abandon(unstored)} {
			f := e.transition(t)[0]
			if f.Applied || f.Record.State != claim.Absent {
				e.Fatalf("transition kind %d on an absent key returned %s, want it absent and not applied", t.Kind, show(f.Record))
			}
		}
		e.wantAbsent(key("a"))
	}},
	{"transition/late-completion-beats-a-rerun", func(e *env) {
		rec := e.granted(request("a", 1))
		e.goTo(rec.ExpiresAt + 1)
		done := e.mustApply(e.transition(complete(rec, result("late"))))
		if done.State != claim.Completed || done.ExpiresAt != e.now().Add(testWindow) {
			e.Fatalf("late completion stored %s, want it completed and kept for one window", show(done))
		}
		e.wantStored(done)
		req := request("a", 2)
		if f := e.replace(swapOf(claim.TakeOver, rec, &req))[0]; f.Applied {
			e.Fatalf("taken over after its completion: %s", show(f.Record))
		}
	}},
	// HoldMax limits how long extensions can keep a lease. Redate shortens a lease that was granted under
	// a fast clock, and must not mistake a long one for that.
	{"transition/an-unlimited-hold-extends-for-weeks", func(e *env) {
		req := request("a", 1)
		req.Lease, req.Policy.HoldMax = claim.LeaseMax, claim.HoldMaxUnlimited
		rec := e.granted(req)
		for n := 2; n <= 3; n++ { // the first grant, and then a takeover
			if want := e.now().Add(claim.HoldMaxUnlimited); rec.HoldUntil != want || rec.Policy != req.Policy {
				e.Fatalf("held until %d under %+v, want %d", rec.HoldUntil, rec.Policy, want)
			}
			for range 30 {
				e.clock.Advance(claim.LeaseMax / 2)
				rec = e.mustApply(e.transition(extend(rec, claim.LeaseMax)))
				if rec.LeaseUntil != e.now().Add(claim.LeaseMax) {
					e.Fatalf("the extension was capped: %s", show(rec))
				}
			}
			if f := e.replace(swapOf(claim.Redate, rec, nil))[0]; f.Applied {
				e.Fatalf("the long hold was taken for a clock jump: %s", show(f.Record))
			}
			req.Attempt = attempt(n)
			rec = e.mustApply(e.replace(swapOf(claim.TakeOver, e.mustApply(e.transition(release(rec))), &req)))
		}
		e.wantStored(rec)
	}},
	{"transition/resent-changes-nothing", func(e *env) {
		rec := e.granted(request("a", 1))
		done := e.mustApply(e.transition(complete(rec, result("one"))))
		e.clock.Advance(time.Second)
		for _, again := range []claim.Transition{complete(rec, result("one")), complete(rec, result("two"))} {
			f := e.transition(again)[0]
			if f.Applied {
				e.Fatalf("completed twice: %s", show(f.Record))
			}
			e.wantRecord(f.Record, done)
		}
		e.wantStored(done)
	}},
	{"transition/of-an-earlier-attempt-is-refused", func(e *env) {
		first := e.granted(request("a", 1))
		e.goTo(first.LeaseUntil)
		req := request("a", 2)
		second := e.mustApply(e.replace(swapOf(claim.TakeOver, first, &req)))
		mixed := first
		mixed.AttemptID = second.AttemptID // current attempt, stale fencing token
		other := second
		other.AttemptID = first.AttemptID // current fencing token, stale attempt
		for _, stale := range []claim.Record{first, mixed, other} {
			for _, t := range []claim.Transition{complete(stale, result("stale")), extend(stale, time.Hour), release(stale)} {
				f := e.transition(t)[0]
				if f.Applied {
					e.Fatalf("not the owner, but applied: %s", show(f.Record))
				}
				e.wantRecord(f.Record, second)
			}
		}
		e.wantStored(second)
	}},
	// An abandoned attempt raises the attempt cap by one, so it does not count. The next grant still
	// reports the first attempt's expired lease.
	{"transition/abandon-keeps-the-cap-and-the-expired-lease", func(e *env) {
		req := request("a", 1)
		req.Policy.AttemptsMax = 2
		first := e.granted(req)
		e.goTo(first.LeaseUntil)
		rec := first
		for n := range 3 {
			req = request("a", 2+n)
			rec = e.mustApply(e.replace(swapOf(claim.TakeOver, rec, &req)))
			if rec.Takeover != claim.LeaseLapsed || rec.Abandoned || rec.Policy.AttemptsMax != rec.Attempt {
				e.Fatalf("takeover stored %s, want the cause LeaseLapsed and the attempt cap just reached", show(rec))
			}
			rec = e.mustApply(e.transition(abandon(rec)))
			e.wantStored(rec)
		}
	}},
	{"transition/mixed-batch", func(e *env) {
		a, b, c := e.granted(request("a", 1)), e.granted(request("b", 1)), e.granted(request("c", 1))
		stale := b
		stale.Fence--
		found := e.transition(release(c), complete(stale, result("stale")), extend(a, time.Hour))
		for i, want := range []bool{true, false, true} {
			if found[i].Applied != want {
				e.Errorf("item %d applied: %t, want %t", i, found[i].Applied, want)
			}
		}
		e.wantStored(b)
		e.wantStored(found[0].Record)
		e.wantStored(found[2].Record)
	}},
	{"transition/repeated-key", func(e *env) {
		rec := e.granted(request("a", 1))
		wantError(e, storage.ErrRepeatedKey, func() ([]storage.Found, error) {
			return e.store.Transition(e.Context(), []claim.Transition{extend(rec, time.Hour), release(rec)})
		})
		e.wantStored(rec)
	}},
	{"transition/batch-too-large", func(e *env) {
		ts := make([]claim.Transition, claim.BatchItemsMax+1)
		for i := range ts {
			ts[i] = claim.Transition{Kind: claim.Release, Key: key(fmt.Sprint(i)), Attempt: attempt(1), Fence: 1}
		}
		wantError(e, storage.ErrBatchTooLarge, func() ([]storage.Found, error) { return e.store.Transition(e.Context(), ts) })
	}},
	{"transition/empty-batch", func(e *env) { e.transition() }},
}

// transitionMatrix sends each kind of transition as the attempt that
// owns the record, with a wrong attempt ID, and with a wrong fencing token.
func transitionMatrix(e *env) {
	var ops []opBuilder[claim.Transition]
	for _, owner := range []func(*claim.Record){
		func(*claim.Record) {},
		func(rec *claim.Record) { rec.AttemptID = attempt(9) },
		func(rec *claim.Record) { rec.Fence-- },
		func(rec *claim.Record) { rec.Fence++ },
	} {
		for _, makeTransition := range []func(claim.Record) claim.Transition{
			// For a record that is already completed, this resends the stored result.
			func(rec claim.Record) claim.Transition { return complete(rec, result("of "+rec.Key.EventID)) },
			func(rec claim.Record) claim.Transition { return complete(rec, result("another")) },
			func(rec claim.Record) claim.Transition { return extend(rec, time.Second) },
			func(rec claim.Record) claim.Transition { return extend(rec, time.Hour) },
			func(rec claim.Record) claim.Transition { return extend(rec, claim.LeaseMax) },
			release, abandon,
		} {
			ops = append(ops, func(rec claim.Record, _ claim.Time) claim.Transition {
				owner(&rec)
				return makeTransition(rec)
			})
		}
	}
	matrix(e, append(ops, stepSaves()...), e.transition,
		func(t *claim.Transition, cur *claim.Record, now claim.Time) (claim.Record, bool) {
			next, changed, _ := t.Apply(cur, now)
			return next, changed
		})
}
