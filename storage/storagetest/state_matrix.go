package storagetest

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// shortLease lets some leases expire while those of the default length, testLease, are still live.
const shortLease = 2 * time.Second

// stateSpec is a recipe for bringing a record into some state. The claim function edits the request
// that creates the record. The beforeExpiry steps run immediately, and the afterExpiry steps run
// once shortLease has expired.
type stateSpec struct {
	name         string
	claim        func(*claim.Request)
	beforeExpiry []step
	afterExpiry  []step
}

// step applies one write to each record and returns the updated records.
type step func(e *env, recs []claim.Record) []claim.Record

// A "lapsing" lease has expired when statesOf returns. Under "hold", or "capped" at one attempt, that
// puts the event in doubt. A "begun-anew" record was claimed again after an operator forgot it.
// A "failed" record has progress, a "step" record a finished step, and an "open" record an open one.
var stateSpecs = []stateSpec{
	{name: "live"},
	{name: "live-hold", claim: hold},
	{name: "live-capped", claim: capped},
	{name: "live-long-window", claim: func(r *claim.Request) { r.Policy.Window = r.Policy.Retention }},
	{name: "lapsing", claim: short},
	{name: "lapsing-hold", claim: func(r *claim.Request) { short(r); hold(r) }},
	{name: "lapsing-capped", claim: func(r *claim.Request) { short(r); capped(r) }},
	{name: "in-doubt", claim: func(r *claim.Request) { short(r); hold(r) }, afterExpiry: []step{swapAll(claim.PutInDoubt)}},
	{name: "renewed", claim: short, afterExpiry: []step{swapAll(claim.Renew)}},
	{name: "released", beforeExpiry: []step{releaseAll}},
	{name: "released-capped", claim: capped, beforeExpiry: []step{releaseAll}},
	{name: "taken-over", beforeExpiry: []step{releaseAll, swapAll(claim.TakeOver)}},
	{name: "abandoned", claim: capped, beforeExpiry: []step{abandonAll}},
	{name: "live-failed", beforeExpiry: []step{saveAll(false)}},
	{name: "released-failed", beforeExpiry: []step{saveAll(true)}},
	{name: "in-doubt-failed", claim: func(r *claim.Request) { short(r); hold(r) }, afterExpiry: []step{saveAll(false), swapAll(claim.PutInDoubt)}},
	{name: "live-step", beforeExpiry: []step{reportAll(finishedStep)}},
	{name: "released-step", beforeExpiry: []step{reportAll(finishedStep), releaseAll}},
	{name: "live-open", beforeExpiry: []step{reportAll(finishedStep, startedStep)}},
	{name: "lapsing-hold-open", claim: func(r *claim.Request) { short(r); hold(r) }, beforeExpiry: []step{reportAll(startedStep)}},
	{name: "in-doubt-open", claim: short, beforeExpiry: []step{reportAll(startedStep)}, afterExpiry: []step{swapAll(claim.PutInDoubt)}},
	{
		name: "in-doubt-open-capped", claim: func(r *claim.Request) { short(r); capped(r) },
		beforeExpiry: []step{reportAll(startedStep)}, afterExpiry: []step{swapAll(claim.PutInDoubt)},
	},
	{name: "completed-open", beforeExpiry: []step{reportAll(finishedStep, startedStep), completeAll}},
	{name: "completed", beforeExpiry: []step{completeAll}},
	{name: "completed-late", claim: short, afterExpiry: []step{completeAll}},
	{name: "forgotten", beforeExpiry: []step{completeAll, swapAll(claim.Forget)}},
	{name: "begun-anew", beforeExpiry: []step{completeAll, swapAll(claim.Forget), swapAll(claim.BeginAnew)}},
}

func hold(r *claim.Request)   { r.Policy.Hold = true }
func capped(r *claim.Request) { r.Policy.AttemptsMax = 1 }
func short(r *claim.Request)  { r.Lease = shortLease }

func releaseAll(e *env, recs []claim.Record) []claim.Record {
	return inBatches(e, recs, e.transition, release)
}

func abandonAll(e *env, recs []claim.Record) []claim.Record {
	return inBatches(e, recs, e.transition, abandon)
}

func completeAll(e *env, recs []claim.Record) []claim.Record {
	return inBatches(e, recs, e.transition, func(rec claim.Record) claim.Transition {
		return complete(rec, result("of "+rec.Key.EventID))
	})
}

// swapAll returns a step that applies a compare-and-swap write of the given kind. It acts as a
// second attempt, except for Renew, which must come from the attempt that owns the record.
func swapAll(kind claim.SwapKind) step {
	return func(e *env, recs []claim.Record) []claim.Record {
		return inBatches(e, recs, e.replace, func(rec claim.Record) claim.Swap {
			req := requestFor(rec.Key, 2)
			if kind == claim.Renew {
				req.Attempt = rec.AttemptID
			}
			return swapOf(kind, rec, &req)
		})
	}
}

// inBatches builds and sends one write for each record, and fails the test unless all are applied.
func inBatches[I any](e *env, recs []claim.Record, send func(...I) []storage.Found, item func(claim.Record) I) []claim.Record {
	e.Helper()
	var out []claim.Record
	for chunk := range slices.Chunk(recs, claim.BatchItemsMax) {
		items := make([]I, len(chunk))
		for i := range chunk {
			items[i] = item(chunk[i])
		}
		found := send(items...)
		e.mustApply(found)
		for i := range found {
			out = append(out, found[i].Record)
		}
	}
	return out
}

// statesOf creates the given number of records for each of stateSpecs, and returns them grouped by
// spec. It advances the clock by shortLease.
func statesOf(e *env, copies int) [][]claim.Record {
	e.Helper()
	all := make([][]claim.Record, len(stateSpecs))
	for i, spec := range stateSpecs {
		reqs := make([]claim.Request, copies)
		for c := range reqs {
			reqs[c] = request(fmt.Sprintf("%s-%d", spec.name, c), 1)
			if spec.claim != nil {
				spec.claim(&reqs[c])
			}
		}
		for chunk := range slices.Chunk(reqs, claim.BatchItemsMax) {
			for j, f := range e.insert(chunk...) {
				e.wantGrant(f.Record, claim.Fresh(&chunk[j], e.now(), 0))
				all[i] = append(all[i], f.Record)
			}
		}
		for _, do := range spec.beforeExpiry {
			all[i] = do(e, all[i])
		}
	}
	e.clock.Advance(shortLease)
	for i, spec := range stateSpecs {
		for _, do := range spec.afterExpiry {
			all[i] = do(e, all[i])
		}
	}
	return all
}

// oneOfEach creates one record in each state.
func oneOfEach(e *env) []claim.Record {
	e.Helper()
	return slices.Concat(statesOf(e, 1)...)
}

// cell is one combination of time, record state and operation. Each cell has a separate key.
type cell[O any] struct {
	at  claim.Time
	rec claim.Record
	op  O
}

// instantsOf returns the current time, and the future times at and around rec's deadlines.
func instantsOf(e *env, rec claim.Record) []claim.Time {
	all := []claim.Time{
		e.now(), rec.LeaseUntil - 1, rec.LeaseUntil, rec.LeaseUntil + 1, rec.HoldUntil,
		rec.ExpiresAt - 1, rec.ExpiresAt, rec.ExpiresAt + 1, rec.ExpiresAt.Add(e.grace),
	}
	return slices.DeleteFunc(all, func(at claim.Time) bool { return at < e.now() })
}

const instantsMax = 9

// opBuilder creates the operation to run on rec at the given time.
type opBuilder[O any] func(rec claim.Record, at claim.Time) O

// matrix runs every operation on every record state at every time from instantsOf, in time order.
// The rule function computes the expected results. Under the race detector, only a sample of the
// operations runs.
func matrix[O any](e *env, ops []opBuilder[O], send func(...O) []storage.Found,
	rule func(op *O, cur *claim.Record, now claim.Time) (claim.Record, bool),
) {
	e.Helper()
	if RaceDetector {
		rand.Shuffle(len(ops), func(i, j int) { ops[i], ops[j] = ops[j], ops[i] })
		ops = ops[:Share(len(ops))]
	}
	var cells []*cell[O]
	for _, copies := range statesOf(e, len(ops)*instantsMax) {
		for i, at := range instantsOf(e, copies[0]) {
			for j, op := range ops {
				rec := copies[i*len(ops)+j]
				cells = append(cells, &cell[O]{at: at, rec: rec, op: op(rec, at)})
			}
		}
	}
	slices.SortStableFunc(cells, func(a, b *cell[O]) int { return cmp.Compare(a.at, b.at) })
	for len(cells) > 0 {
		n := 1
		for n < min(len(cells), claim.BatchItemsMax) && cells[n].at == cells[0].at {
			n++
		}
		runCells(e, cells[:n], send, rule)
		cells = cells[n:]
	}
}

func runCells[O any](e *env, cells []*cell[O], send func(...O) []storage.Found,
	rule func(op *O, cur *claim.Record, now claim.Time) (claim.Record, bool),
) {
	e.Helper()
	e.goTo(cells[0].at)
	items, keys := make([]O, len(cells)), make([]claim.Key, len(cells))
	for i, c := range cells {
		items[i], keys[i] = c.op, c.rec.Key
	}
	found := send(items...)
	stored := e.get(keys...)
	for i, c := range cells {
		want, applied := rule(&c.op, &c.rec, c.at)
		if !applied {
			want = c.rec
		} else if want.Fence > c.rec.Fence && found[i].Record.Fence > want.Fence {
			want.Fence = found[i].Record.Fence // a store may issue a larger fencing token
		}
		answer := want
		if t, ok := any(c.op).(claim.Transition); ok && applied && t.Kind == claim.SaveSteps {
			answer.StepResults = nil
		}
		if found[i].Applied != applied || !SameRecord(found[i].Record, answer) || !SameRecord(stored[i].Record, want) {
			e.Fatalf("%s, %+v, lease %+v, expiry %+v from now\napplied %t, want %t\nanswer %s\nstored %s\nwant   %s",
				c.rec.Key.EventID, c.op, c.rec.LeaseUntil.Sub(c.at), c.rec.ExpiresAt.Sub(c.at),
				found[i].Applied, applied, show(found[i].Record), show(stored[i].Record), show(want))
		}
	}
}
