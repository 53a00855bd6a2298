package storagetest

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// The reports of two steps, the second of which is held.
var (
	finishedStep = claim.StepReport{Name: "reserve", Status: claim.StepFinished, Result: []byte("\x00\xffreserved")}
	startedStep  = claim.StepReport{Name: "charge", Status: claim.StepStarted, Number: 1}
	chargedStep  = claim.StepReport{Name: "charge", Status: claim.StepFinished, Result: []byte("charged")}
	declinedStep = claim.StepReport{Name: "charge", Status: claim.StepNoEffect, Number: 1}
)

// These cases cover what the state matrix does not: scans, and the limits.
var stepCases = []testCase{
	{"steps/an-open-step-is-listed-and-monitored-until-it-closes", func(e *env) {
		rec := reportAll(finishedStep, startedStep)(e, []claim.Record{e.granted(request("a", 1))})[0]
		e.wantListedAs(claim.InProgress, rec)
		rec = e.mustApply(e.transition(release(rec)))
		e.wantListedAs(claim.InDoubt, rec)
		e.wantOverdue(rec)
		rec = e.mustApply(e.replace(swapOf(claim.PutInDoubt, rec, nil)))
		rec = reportAll(chargedStep)(e, []claim.Record{rec})[0]
		e.wantListedAs(claim.InProgress, rec)
		e.wantOverdue()
	}},
	{"steps/a-half-done-event-does-not-expire", func(e *env) {
		released := releaseAll(e, reportAll(finishedStep)(e, []claim.Record{e.granted(request("a", 1))}))[0]
		e.goTo(released.ExpiresAt - 1)
		e.wantOverdue()
		e.goTo(released.ExpiresAt.Add(e.grace))
		for shard := range e.shards() {
			if swept, err := e.store.Sweep(e.Context(), storage.Sweep{Shard: shard, Limit: storage.SweepLimitMax}); err != nil || swept.Deleted > 0 {
				e.Fatalf("sweep: %+v, error %v", swept, err)
			}
		}
		e.wantListedAs(claim.Released, released)
		e.wantOverdue(released)
		e.claimGated("a", 2, claim.Gate{}, claim.Doubtful)
	}},
	{"steps/a-takeover-returns-the-largest-results", func(e *env) {
		recs := []claim.Record{e.granted(request("a", 1))}
		body := func(i int) []byte { return pseudorandomBytes(claim.ResultBytesMax/claim.StepsMax, i) }
		for i := range claim.StepsMax {
			recs = reportAll(claim.StepReport{Name: fmt.Sprintf("%0*d", claim.StepNameBytesMax, i), Status: claim.StepFinished, Result: body(i)})(e, recs)
		}
		releaseAll(e, recs)
		_, a := e.claimGated("a", 2, claim.Gate{}, claim.Granted)
		if len(a.Steps) != claim.StepsMax {
			e.Fatalf("granted with %d steps", len(a.Steps))
		}
		for i, s := range a.Steps {
			if !bytes.Equal(s.Result, body(i)) {
				e.Fatalf("step %d has another result; omitted: %d", i, s.Omitted)
			}
		}
	}},
}

// wantListedAs checks that rec is the only record in a list of unfinished states, and that it has the given one.
func (e *env) wantListedAs(state claim.State, rec claim.Record) {
	e.Helper()
	for _, listed := range []claim.State{claim.InProgress, claim.Released, claim.InDoubt} {
		var want []claim.Record
		if listed == state {
			want = append(want, WithoutBody(rec))
		}
		page, err := e.store.List(e.Context(), storage.List{Tenant: testTenant, States: []claim.State{listed}, Limit: 10})
		if err != nil || !slices.EqualFunc(page.Records, want, SameRecord) {
			e.Fatalf("list of %s: %+v, error %v; want %+v", listed, page.Records, err, want)
		}
	}
}

func stepChangeOf(rec claim.Record, at claim.Time, source claim.StepSource, reports ...claim.StepReport) *claim.StepChange {
	return &claim.StepChange{Base: rec.Steps, Reports: reports, Source: source, At: at, ResultBytesMax: claim.ResultBytesMax}
}

func stepSaveOf(rec claim.Record, at claim.Time, reports ...claim.StepReport) claim.Transition {
	return claim.Transition{
		Kind: claim.SaveSteps, Key: rec.Key, Attempt: rec.AttemptID, Fence: rec.Fence, Steps: stepChangeOf(rec, at, claim.ByWorker, reports...),
	}
}

// reportAll returns a step that saves the reports for each record. It reads the records again, for their results.
func reportAll(reports ...claim.StepReport) step {
	return func(e *env, recs []claim.Record) (saved []claim.Record) {
		inBatches(e, recs, e.transition, func(rec claim.Record) claim.Transition { return stepSaveOf(rec, e.now(), reports...) })
		for chunk := range slices.Chunk(recs, claim.BatchItemsMax) {
			keys := make([]claim.Key, len(chunk))
			for i := range chunk {
				keys[i] = chunk[i].Key
			}
			for _, f := range e.get(keys...) {
				saved = append(saved, f.Record)
			}
		}
		return saved
	}
}

// stepSaves are the transitions of the state matrix that save steps.
func stepSaves() []opBuilder[claim.Transition] {
	var ops []opBuilder[claim.Transition]
	for _, report := range []claim.StepReport{startedStep, chargedStep, declinedStep, finishedStep} {
		ops = append(ops, func(rec claim.Record, at claim.Time) claim.Transition { return stepSaveOf(rec, at, report) })
	}
	return append(ops, func(rec claim.Record, at claim.Time) claim.Transition {
		rec.Steps = nil // a wrong guess
		return stepSaveOf(rec, at, chargedStep)
	}, func(rec claim.Record, at claim.Time) claim.Transition {
		rec.Fence--
		return stepSaveOf(rec, at, chargedStep)
	})
}

// stepSwaps are the swaps of the state matrix that change steps.
func stepSwaps() []opBuilder[claim.Swap] {
	with := func(op opBuilder[claim.Swap], source claim.StepSource, report claim.StepReport) opBuilder[claim.Swap] {
		return func(rec claim.Record, at claim.Time) claim.Swap {
			s := op(rec, at)
			s.Steps = stepChangeOf(rec, at, source, report)
			return s
		}
	}
	takeOver := swapBy(claim.TakeOver, func(*claim.Record) {}, recovering)
	retry := func(rec claim.Record, _ claim.Time) claim.Swap { return swapOf(claim.ResolveRetry, rec, nil) }
	return []opBuilder[claim.Swap]{
		with(takeOver, claim.ByLookup, chargedStep), with(takeOver, claim.ByLookup, declinedStep),
		with(retry, claim.ByOperator, declinedStep), with(retry, claim.ByOperator, finishedStep),
	}
}
