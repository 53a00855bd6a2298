package storagetest

import (
	"bytes"
	"slices"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// testDelay is the time from a test's failure to its next run. It outlasts testLease.
const testDelay = 10 * time.Minute

// These cases follow a record's progress, its crashes and retry schedule, through gated claims and saves.
var progressCases = []testCase{
	{"progress/crashes-add-up-until-a-restart", func(e *env) {
		gate := claim.Gate{CrashesMax: 2}
		if rec, _ := e.claimGated("a", 1, gate, claim.Granted); rec.Progress != nil {
			e.Fatalf("a first grant stores progress: %s", show(rec))
		}
		for i, want := range []claim.Decision{claim.Granted, claim.Granted, claim.Deferred} {
			e.clock.Advance(testLease)
			if _, a := e.claimGated("a", i+2, gate, want); a.Standing == nil || int(a.Standing.Crashes) != i+1 {
				e.Fatalf("after crash %d, the progress is %+v", i+1, a.Standing)
			}
		}
		if rec, _ := e.claimGated("a", 5, claim.Gate{Restart: true}, claim.Granted); rec.Progress != nil {
			e.Fatalf("a restart keeps progress: %s", show(rec))
		}
	}},
	{"progress/a-schedule-holds-until-it-is-due", func(e *env) {
		rec := e.mustApply(e.replace(saveOf(e.granted(request("a", 1)), e.now(), true)))
		e.clock.Advance(testDelay - time.Microsecond)
		if _, a := e.claimGated("a", 2, claim.Gate{}, claim.Deferred); a.RetryAfter != time.Microsecond {
			e.Fatalf("deferred for %v, want 1µs", a.RetryAfter)
		}
		e.clock.Advance(time.Microsecond)
		if _, a := e.claimGated("a", 2, claim.Gate{}, claim.Granted); a.Standing == nil || !bytes.Equal(a.Standing.Note, noteOf(rec)) {
			e.Fatalf("granted with the progress %+v, want the note %q", a.Standing, noteOf(rec))
		}
	}},
	{"progress/an-operator-retries-a-released-claim", func(e *env) {
		rec := e.mustApply(e.replace(saveOf(e.granted(request("a", 1)), e.now(), true)))
		verb := claim.Verb{Kind: claim.ResolveRetry, Key: rec.Key, Fence: rec.Fence, State: claim.Released, Actor: "operator"}
		_, swap := verb.Rule(&rec, e.now())
		rec = e.mustApply(e.replace(swap))
		delayed := claim.Save{Key: rec.Key, Attempt: rec.AttemptID, Fence: rec.Fence, GiveUp: true}
		if _, swap := delayed.Rule(&rec, e.now()); swap.Kind != claim.NoSwap {
			e.Fatalf("a delayed save would undo the retry of %s", show(rec))
		}
		e.claimGated("a", 2, claim.Gate{}, claim.Granted)
	}},
	{"progress/one-completion-drops-it", func(e *env) { // a store may treat a single completion specially
		rec := e.mustApply(e.replace(saveOf(e.granted(request("a", 1)), e.now(), false)))
		done := e.mustApply(e.transition(complete(rec, result("late"))))
		if e.wantStored(done); done.Progress != nil {
			e.Fatalf("a completion keeps progress: %s", show(done))
		}
	}},
	{"progress/a-save-keeps-the-indexes-right", savesKeepIndexes},
}

// savesKeepIndexes checks that a saved claim under HOLD is listed and monitored, unless the save released it.
func savesKeepIndexes(e *env) {
	keeps, releases := request("keeps", 1), request("releases", 1)
	hold(&keeps)
	hold(&releases)
	found := e.replace(saveOf(e.granted(keeps), e.now(), false), saveOf(e.granted(releases), e.now(), true))
	kept, released := e.mustApply(found), found[1].Record
	wantListed := func(state claim.State, want claim.Record) {
		page, err := e.store.List(e.Context(), storage.List{Tenant: testTenant, States: []claim.State{state}, Limit: 10})
		if err != nil || !slices.EqualFunc(page.Records, []claim.Record{want}, SameRecord) {
			e.Fatalf("list of %s: %+v, error %v; want only %s", state, page.Records, err, show(want))
		}
	}
	wantListed(claim.InProgress, kept)
	wantListed(claim.Released, released)
	e.goTo(kept.LeaseUntil)
	wantListed(claim.InDoubt, kept)
	e.wantOverdue(kept)
}

// claimGated checks the decision on the n-th attempt's claim, and returns it with the stored record.
func (e *env) claimGated(event string, n int, gate claim.Gate, want claim.Decision) (claim.Record, claim.Answer) {
	e.Helper()
	req := request(event, n)
	req.Gate = &gate
	before := e.get(req.Key)[0].Record
	answers, err := Claim(e.Context(), e.store, []claim.Request{req})
	if err != nil || answers[0].Decision != want {
		e.Fatalf("attempt %d: %+v, error %v; want %v", n, answers, err, want)
	}
	if want == claim.Deferred {
		e.wantStored(before)
	}
	return e.get(req.Key)[0].Record, answers[0]
}

// noteOf differs between keys, and is not valid text.
func noteOf(rec claim.Record) []byte { return []byte("\x00\xff" + rec.Key.EventID) }

// saveOf returns the swap that reports a failure of rec's attempt, whether or not rec allows it.
func saveOf(rec claim.Record, now claim.Time, release bool) claim.Swap {
	p := claim.Progress{Reported: rec.Attempt, At: now, NotBefore: now.Add(testDelay), Note: noteOf(rec)}
	s := swapOf(claim.SaveProgress, rec, nil)
	s.Progress, s.Release = p.Encode(), release
	return s
}

// saveAll returns a step that reports a failure of each record's attempt.
func saveAll(release bool) step {
	return func(e *env, recs []claim.Record) []claim.Record {
		return inBatches(e, recs, e.replace, func(rec claim.Record) claim.Swap { return saveOf(rec, e.now(), release) })
	}
}

// progressSwaps are the swaps of the state matrix that replace a record's progress.
func progressSwaps() []opBuilder[claim.Swap] {
	takeOver := func(progress []byte) opBuilder[claim.Swap] {
		return func(rec claim.Record, at claim.Time) claim.Swap {
			s := swapBy(claim.TakeOver, func(*claim.Record) {}, recovering)(rec, at)
			s.Progress = progress
			return s
		}
	}
	return []opBuilder[claim.Swap]{
		func(rec claim.Record, at claim.Time) claim.Swap { return saveOf(rec, at, false) },
		func(rec claim.Record, at claim.Time) claim.Swap { return saveOf(rec, at, true) },
		takeOver((&claim.Progress{Crashes: 1}).Encode()),
		takeOver(nil),
	}
}
