package storagetest

import (
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// An unprotected run is an execution of a handler while the service was unavailable. The client
// reports it later, and Reconcile decides what to write and how to classify it (its Settlement).
var reconcileCases = []testCase{
	{"reconcile/every-state", func(e *env) { reconcileStates(e, 0) }},
	{"reconcile/every-state-expired", func(e *env) { reconcileStates(e, testRetention) }},
	{"reconcile/absent-and-too-old", reconcileAbsent},
	{"reconcile/one-of-many", reconcileConcurrently},
}

// unprotected returns a successful unprotected run by attempt n, without a result body.
func unprotected(key claim.Key, n int, at claim.Time) claim.Run {
	req := requestFor(key, n)
	req.Record = claim.Completion{Outcome: claim.Succeeded, Omitted: claim.RanUnprotected}.RanAlone(at)
	return claim.Run{Claim: req, Evidence: claim.Ran}
}

// reconcileRun reads the run's record, calls run.Reconcile and performs the resulting write.
func reconcileRun(e *env, run *claim.Run) (claim.Settlement, storage.Found) {
	e.Helper()
	found := e.get(run.Claim.Key)[0]
	step := run.Reconcile(&found.Record, found.Now)
	switch {
	case step.Insert:
		found = e.insert(run.Claim)[0]
	case step.Complete != nil:
		found = e.transition(*step.Complete)[0]
	case step.Swap.Kind != claim.NoSwap:
		found = e.replace(step.Swap)[0]
	}
	return step.Settlement, found
}

// reconcileStates reconciles runs against records in every state, and compares the store's results
// with the rules in package claim.
func reconcileStates(e *env, age time.Duration) {
	const runs = 4 // two attempts (the record's and another) times two kinds of evidence (Ran and MayHaveRun)
	all := statesOf(e, runs)
	e.clock.Advance(age)
	for i := range all {
		for n := range all[i] {
			rec := all[i][n]
			run := unprotected(rec.Key, 3, e.now())
			if n%2 == 0 {
				run.Claim.Attempt = rec.AttemptID
			}
			if n >= 2 {
				run.Evidence = claim.MayHaveRun
			}
			reconcileOne(e, rec, &run)
		}
	}
}

func reconcileOne(e *env, rec claim.Record, run *claim.Run) {
	e.Helper()
	step, want, applied := run.Reconcile(&rec, e.now()), rec, true
	switch {
	case step.Complete != nil:
		want, applied, _ = step.Complete.Apply(&rec, e.now())
	case step.Swap.Kind != claim.NoSwap:
		want, applied = step.Swap.Apply(&rec, e.now(), 0)
	}
	settlement, found := reconcileRun(e, run)
	if settlement != step.Settlement || !applied || step.Writes() != found.Applied || step.Writes() && !run.Applied(&found.Record) {
		e.Fatalf("%s: %v (applied %v), want %v", rec.Key.EventID, settlement, found.Applied, step.Settlement)
	}
	e.wantGrant(found.Record, want)
	stored := found.Record
	if again, _ := reconcileRun(e, run); again != step.Settlement && again != claim.RunUnchanged || step.Writes() && again != claim.RunUnchanged {
		e.Fatalf("%s: settled as %v, but as %v when repeated", rec.Key.EventID, settlement, again)
	}
	e.wantStored(stored)
}

// reconcileAbsent checks that reconciling a run creates the event's record if there is none, unless
// the run's InsertBefore deadline has passed.
func reconcileAbsent(e *env) {
	run := unprotected(request("a", 1).Key, 1, e.now())
	run.Claim.InsertBefore = e.now()
	if s, _ := reconcileRun(e, &run); s != claim.CannotTell {
		e.Fatalf("run at its deadline = %v, want CannotTell", s)
	}
	if f := e.insert(run.Claim)[0]; f.Record.State != claim.Absent { // the store must enforce the deadline too
		e.Fatalf("too old, and stored: %+v", f.Record)
	}
	e.wantAbsent(run.Claim.Key)
	run.Claim.InsertBefore = e.now() + 1
	s, found := reconcileRun(e, &run)
	if s != claim.RunRecorded || !run.Applied(&found.Record) {
		e.Fatalf("run before its deadline = %v with record %+v, want RunRecorded", s, found.Record)
	}
	e.wantGrant(found.Record, claim.Fresh(&run.Claim, e.now(), 0))
	if s, _ := reconcileRun(e, &run); s != claim.RunUnchanged {
		e.Fatalf("repeated run = %v, want RunUnchanged", s)
	}
	claimed := request("a", 2)
	answers, err := Claim(e.Context(), e.store, []claim.Request{claimed})
	if err != nil || answers[0].Decision != claim.Duplicate || answers[0].Completion.Omitted != claim.RanUnprotected || !answers[0].Completion.Same(run.Claim.Record) {
		e.Fatalf("next claim = %+v, %v; want a Duplicate with the run's completion", answers, err)
	}
}

// reconcileConcurrently checks that exactly one of many runs of an event is recorded.
func reconcileConcurrently(e *env) {
	const many = 16
	found := callConcurrently(e, many, func(n int) ([]storage.Found, error) {
		run := unprotected(request("a", 1).Key, n+1, e.now())
		return e.store.InsertOrGet(e.Context(), []claim.Request{run.Claim})
	})
	for n := range found {
		e.wantRecord(found[n][0].Record, found[0][0].Record)
	}
	recorded := 0
	for n := range many {
		run := unprotected(request("a", 1).Key, n+1, e.now())
		switch s, _ := reconcileRun(e, &run); s {
		case claim.RunUnchanged:
			recorded++
		case claim.RanTwice:
		default:
			e.Fatalf("run %d = %v, want RunUnchanged or RanTwice", n, s)
		}
	}
	if recorded != 1 {
		e.Fatalf("%d runs are recorded, want 1", recorded)
	}
}
