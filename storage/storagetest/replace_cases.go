package storagetest

import (
	"fmt"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// These cases cover Store.Replace, which applies swaps: compare-and-swap writes such as a takeover or
// an operator's action. claim.SwapKind describes each kind.
var replaceCases = []testCase{
	{"replace/every-guard-at-every-boundary", replaceMatrix},
	{"replace/absent", func(e *env) {
		req := request("a", 2)
		unstored := claim.Fresh(&req, e.now(), 0)
		for _, kind := range swapKinds {
			f := e.replace(swapOf(kind, unstored, &req))[0]
			if f.Applied || f.Record.State != claim.Absent {
				e.Fatalf("swap kind %d on an absent key returned %s, want it absent and not applied", kind, show(f.Record))
			}
		}
		e.wantAbsent(key("a"))
	}},
	{"replace/lapse-at-exactly-its-end", func(e *env) {
		rec := e.granted(request("a", 1))
		req := request("a", 2)
		e.goTo(rec.LeaseUntil - 1)
		if f := e.replace(swapOf(claim.TakeOver, rec, &req))[0]; f.Applied {
			e.Fatalf("a live lease was taken over: %s", show(f.Record))
		}
		e.goTo(rec.LeaseUntil)
		second := e.mustApply(e.replace(swapOf(claim.TakeOver, rec, &req)))
		if second.Fence <= rec.Fence || second.Attempt != 2 || second.Takeover != claim.LeaseLapsed {
			e.Fatalf("taken over as %s, want attempt 2 with a higher fence and the cause LeaseLapsed", show(second))
		}
	}},
	{"replace/redate-shortens-only-a-postdated-lease", func(e *env) {
		if f := e.replace(swapOf(claim.Redate, e.granted(request("a", 1)), nil))[0]; f.Applied {
			e.Fatalf("an ordinary lease was redated: %s", show(f.Record))
		}
		// A lease this long occurs only if the clock was ahead when it was granted.
		req := request("b", 1)
		req.Lease = 2 * claim.LeaseMax
		want := e.granted(req)
		got := e.mustApply(e.replace(swapOf(claim.Redate, want, nil)))
		end := e.now().Add(claim.LeaseMax)
		want.Version, want.LeaseUntil, want.HoldUntil = want.Version+1, end, end
		e.wantRecord(got, want)
		e.wantStored(want)
	}},
	{"replace/an-operator-completes-an-unfinished-claim", func(e *env) {
		live, lapsed := request("live", 1), request("lapsed", 1)
		short(&lapsed)
		recs := []claim.Record{e.granted(live), e.granted(lapsed), e.mustApply(e.transition(release(e.granted(request("released", 1)))))}
		e.goTo(recs[1].LeaseUntil)
		for _, rec := range recs {
			if f := e.replace(resolveExpecting(claim.InDoubt, rec))[0]; f.Applied {
				e.Fatalf("resolved as if it were in doubt: %s", show(rec))
			}
			done := e.mustApply(e.replace(resolveExpecting(rec.State, rec)))
			for _, late := range []claim.Transition{complete(rec, result("late")), extend(rec, time.Minute), release(rec), abandon(rec)} {
				if f := e.transition(late)[0]; f.Applied {
					e.Fatalf("kind %d changed a resolved claim: %s", late.Kind, show(f.Record))
				}
			}
			e.wantStored(done)
		}
	}},
	{"replace/stale-version", func(e *env) {
		rec := e.granted(request("a", 1))
		longer := e.mustApply(e.transition(extend(rec, time.Minute)))
		e.goTo(longer.LeaseUntil)
		req := request("a", 2)
		f := e.replace(swapOf(claim.TakeOver, rec, &req))[0] // the fence is current, the version is not
		if f.Applied {
			e.Fatalf("applied on a version that was overwritten: %s", show(f.Record))
		}
		e.wantRecord(f.Record, longer)
		e.wantStored(longer)
	}},
	{"replace/fences-grow-without-time", func(e *env) {
		// Fencing tokens must increase even if the clock does not advance.
		rec := e.granted(request("a", 1))
		for i := range 20 {
			req := request("a", i+2)
			released := e.mustApply(e.transition(release(rec)))
			next := e.mustApply(e.replace(swapOf(claim.TakeOver, released, &req)))
			if next.Fence <= rec.Fence {
				e.Fatalf("fence = %d, want above %d", next.Fence, rec.Fence)
			}
			rec = next
		}
		e.wantStored(rec)
	}},
	{"replace/forgotten-keeps-its-owner-and-drops-the-rest", func(e *env) {
		done := e.mustApply(e.transition(complete(e.granted(request("a", 1)), result("secret"))))
		gone := e.mustApply(e.replace(swapOf(claim.Forget, done, nil)))
		if gone.Completion != nil || gone.Digests != nil || gone.Fence != done.Fence || gone.AttemptID != done.AttemptID {
			e.Fatalf("forgotten as %s, want the same fence and attempt without result or digests", show(gone))
		}
		e.wantStored(gone)
	}},
	{"replace/mixed-batch", func(e *env) {
		a, b := e.granted(request("a", 1)), e.granted(request("b", 1))
		reqB := request("b", 2)
		found := e.replace(
			swapOf(claim.TakeOver, b, &reqB), // the lease is still live
			swapOf(claim.ResolveRetry, a, nil),
			swapOf(claim.Forget, claim.Fresh(new(request("c", 1)), e.now(), 0), nil), // absent
		)
		for i, want := range []bool{false, true, false} {
			if found[i].Applied != want {
				e.Errorf("item %d applied: %t, want %t", i, found[i].Applied, want)
			}
		}
		e.wantStored(b)
		e.wantStored(found[1].Record)
		e.wantAbsent(key("c"))
	}},
	{"replace/repeated-key", func(e *env) {
		rec := e.granted(request("a", 1))
		wantError(e, storage.ErrRepeatedKey, func() ([]storage.Found, error) {
			return e.store.Replace(e.Context(), []claim.Swap{swapOf(claim.ResolveRetry, rec, nil), swapOf(claim.Forget, rec, nil)})
		})
		e.wantStored(rec)
	}},
	{"replace/batch-too-large", func(e *env) {
		swaps := make([]claim.Swap, claim.BatchItemsMax+1)
		for i := range swaps {
			swaps[i] = claim.Swap{Kind: claim.Forget, Key: key(fmt.Sprint(i)), Fence: 1, Version: 1}
		}
		wantError(e, storage.ErrBatchTooLarge, func() ([]storage.Found, error) { return e.store.Replace(e.Context(), swaps) })
	}},
	{"replace/empty-batch", func(e *env) { e.replace() }},
}

var swapKinds = []claim.SwapKind{
	claim.BeginAnew, claim.TakeOver, claim.Renew, claim.RecordOwn,
	claim.PutInDoubt, claim.ResolveComplete, claim.ResolveRetry, claim.Forget, claim.Slide,
	claim.Retain, claim.SaveProgress,
}

// replaceMatrix tests each kind of swap. A swap is an update that Store.Replace applies only if the
// record is still as the caller expects. Each kind is tried with the correct fencing token and
// version, with values that are too low or too high, and with the requests from requestVariants.
func replaceMatrix(e *env) {
	ops := progressSwaps()
	for _, kind := range swapKinds {
		editRequest := otherAttempt
		switch kind {
		case claim.RecordOwn: // this kind requires a result
			editRequest = ownOneShot
		case claim.Retain:
			editRequest = shorter
		default:
		}
		for _, editRecord := range []func(*claim.Record){
			func(*claim.Record) {},
			func(rec *claim.Record) { rec.Fence-- },
			func(rec *claim.Record) { rec.Fence++ },
			func(rec *claim.Record) { rec.Version-- },
			func(rec *claim.Record) { rec.Version++ },
		} {
			ops = append(ops, swapBy(kind, editRecord, editRequest))
		}
		for _, editRequest := range requestVariants[kind] {
			ops = append(ops, swapBy(kind, func(*claim.Record) {}, editRequest))
		}
	}
	for _, state := range []claim.State{claim.InProgress, claim.Released, claim.InDoubt, claim.Completed, claim.Forgotten} {
		ops = append(ops, func(rec claim.Record, _ claim.Time) claim.Swap { return resolveExpecting(state, rec) })
	}
	matrix(e, append(ops, stepSwaps()...), e.replace,
		func(s *claim.Swap, cur *claim.Record, now claim.Time) (claim.Record, bool) {
			return s.Apply(cur, now, 0)
		})
}

func resolveExpecting(state claim.State, rec claim.Record) claim.Swap {
	s := swapOf(claim.ResolveComplete, rec, nil)
	s.Expected, s.Result = state, result("resolved")
	return s
}

// requestEdit adjusts a request that is sent for rec at the given time.
type requestEdit func(r *claim.Request, rec *claim.Record, at claim.Time)

// requestVariants lists the additional requests to test for each swap kind.
var requestVariants = map[claim.SwapKind][]requestEdit{
	claim.BeginAnew: {ownAttempt, oneShot, ownOneShot, justTooOld, soonTooOld},
	claim.TakeOver:  {ownAttempt, oneShot, ownOneShot, recovering, recoveringEarlier, recoveringOneShot},
	claim.Renew:     {ownAttempt, oneShot, ownOneShot},
	claim.RecordOwn: {oneShot},
	claim.Retain:    {otherAttempt, longer, windowOnly},
}

func otherAttempt(*claim.Request, *claim.Record, claim.Time)       {}
func ownAttempt(r *claim.Request, rec *claim.Record, _ claim.Time) { r.Attempt = rec.AttemptID }
func justTooOld(r *claim.Request, _ *claim.Record, at claim.Time)  { r.InsertBefore = at }
func soonTooOld(r *claim.Request, _ *claim.Record, at claim.Time)  { r.InsertBefore = at + 1 }
func ownOneShot(r *claim.Request, rec *claim.Record, at claim.Time) {
	ownAttempt(r, rec, at)
	oneShot(r, rec, at)
}
func recovering(r *claim.Request, rec *claim.Record, _ claim.Time)        { r.Recover = rec.Fence }
func recoveringEarlier(r *claim.Request, rec *claim.Record, _ claim.Time) { r.Recover = rec.Fence - 1 }
func recoveringOneShot(r *claim.Request, rec *claim.Record, at claim.Time) {
	recovering(r, rec, at)
	oneShot(r, rec, at)
}
func shorter(r *claim.Request, _ *claim.Record, _ claim.Time) {
	r.Policy.Window, r.Policy.Retention = testWindow/4, testWindow/2
}
func longer(r *claim.Request, _ *claim.Record, _ claim.Time) {
	r.Policy.Window, r.Policy.Retention = 2*testWindow, 3*testRetention
}
func windowOnly(r *claim.Request, _ *claim.Record, _ claim.Time) { r.Policy.Window = testRetention }
func oneShot(r *claim.Request, _ *claim.Record, _ claim.Time) {
	r.Record = result("one shot")
	r.Digests = append(r.Digests, claim.Digest{Scheme: "second", Value: []byte("2")})
}

func swapBy(kind claim.SwapKind, editRecord func(*claim.Record), editRequest requestEdit) opBuilder[claim.Swap] {
	return func(rec claim.Record, at claim.Time) claim.Swap {
		req := requestFor(rec.Key, 3)
		editRequest(&req, &rec, at)
		editRecord(&rec)
		s := swapOf(kind, rec, &req)
		if kind == claim.ResolveComplete {
			s.Result = result("resolved")
		}
		s.Window, s.Retention = req.Policy.Window, req.Policy.Retention // used only by Retain
		return s
	}
}
