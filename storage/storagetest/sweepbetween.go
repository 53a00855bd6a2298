package storagetest

import (
	"fmt"
	"testing"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// SweepBetween runs what may happen to a record between the moment at which a
// sweep finds it and the moment at which it deletes it, at and around the instant
// from which it may go. The model, which does both at once, says what is stored
// then. between has do called once, by the next sweep of s that has found
// something that is due; do calls s itself. Nil takes that back.
func SweepBetween(t *testing.T, open Opener, between func(s storage.Store, do func())) {
	t.Helper()
	for _, from := range betweenStates {
		t.Run(from.name, func(t *testing.T) {
			t.Parallel()
			e := newEnv(t, open)
			for _, act := range betweenActions {
				for late := claim.Time(-1); late <= 1; late++ {
					b := &betweenCase{env: e, late: late, what: fmt.Sprintf("%s, %+d µs", act.name, late)}
					b.run(from.make, act.do, between)
				}
			}
		})
	}
}

// betweenStates are what may be found.
var betweenStates = []struct {
	name string
	make func(e *env, rec claim.Record) claim.Record
}{
	{"in progress", func(_ *env, rec claim.Record) claim.Record { return rec }},
	{"completed", func(e *env, rec claim.Record) claim.Record {
		return e.mustApply(e.transition(complete(rec, result("done"))))
	}},
	{"released", func(e *env, rec claim.Record) claim.Record { return e.mustApply(e.transition(release(rec))) }},
	{"forgotten", func(e *env, rec claim.Record) claim.Record {
		return e.mustApply(e.replace(swapOf(claim.Forget, e.mustApply(e.transition(complete(rec, result("done")))), nil)))
	}},
}

// betweenActions are what may happen. Whether the rules let it happen is theirs.
var betweenActions = []struct {
	name string
	do   func(e *env, rec claim.Record)
}{
	{"a claim", func(e *env, rec claim.Record) { e.claimAs(requestFor(rec.Key, 2)) }},
	{"its own claim again", func(e *env, rec claim.Record) { e.claimAs(requestFor(rec.Key, 1)) }},
	{"a takeover that was decided before", func(e *env, rec claim.Record) {
		req := requestFor(rec.Key, 2)
		e.replace(swapOf(claim.TakeOver, rec, &req))
	}},
	{"a completion", func(e *env, rec claim.Record) { e.transition(complete(rec, result("late"))) }},
	{"an extension", func(e *env, rec claim.Record) { e.transition(extend(rec, testLease)) }},
	{"a release", func(e *env, rec claim.Record) { e.transition(release(rec)) }},
	{"a forget", func(e *env, rec claim.Record) { e.replace(swapOf(claim.Forget, rec, nil)) }},
	{"another sweep", func(e *env, _ claim.Record) { e.sweepAll(storage.SweepLimitMax, func() {}) }},
	{"a sweep and a claim", func(e *env, rec claim.Record) {
		e.sweepAll(storage.SweepLimitMax, func() {})
		e.claimAs(requestFor(rec.Key, 2))
	}},
}

// claimAs is a claim as it is decided: insert, decide, and replace what may be.
func (e *env) claimAs(req claim.Request) {
	e.Helper()
	f := e.insert(req)[0]
	if step := claim.Decide(&f.Record, &req, f.Now); step.Swap.Kind != claim.NoSwap {
		e.replace(step.Swap)
	}
}

type betweenCase struct {
	*env
	late claim.Time // the sweep, after the first instant at which it is due
	what string
}

// run does the same on the store, between the halves of a sweep, and on a model.
func (b *betweenCase) run(build func(*env, claim.Record) claim.Record, act func(*env, claim.Record), between func(storage.Store, func())) {
	b.Helper()
	model := &env{T: b.T, clock: b.clock, grace: b.grace, store: NewModel(b.clock.Now, b.grace)}
	began := b.now()
	var recs [2]claim.Record
	for i, e := range []*env{b.env, model} {
		b.goTo(began)
		recs[i] = build(e, e.granted(request("a", 1)))
	}
	b.goTo(recs[0].ExpiresAt.Add(b.grace) + b.late)
	done := false
	do := func() { done = true; act(b.env, recs[0]) }
	between(b.store, do)
	b.sweepAll(storage.SweepLimitMax, func() {})
	if !done { // it was found by no sweep: so be it, a moment before it is due
		if b.late >= 0 {
			b.Fatalf("%s: nothing was found", b.what)
		}
		between(b.store, nil)
		do()
	}
	act(model, recs[1])
	model.sweepAll(storage.SweepLimitMax, func() {})
	b.compare(model, recs[0])
	// Whatever there is goes in its time, and nothing is left for the next case.
	b.goTo(b.now().Add(100 * testRetention))
	b.sweepAll(storage.SweepLimitMax, func() {})
	b.wantAbsent(key("a"))
}

// compare demands that the store has what the model has, by other fences.
func (b *betweenCase) compare(model *env, was claim.Record) {
	b.Helper()
	got, want := b.get(key("a"))[0].Record, model.get(key("a"))[0].Record
	if got.State != claim.Absent && got.AttemptID != was.AttemptID && got.Fence <= was.Fence {
		b.Errorf("%s: fence %d follows %d", b.what, got.Fence, was.Fence)
	}
	if got.State != want.State || got.AttemptID != want.AttemptID || got.ExpiresAt != want.ExpiresAt || got.LeaseUntil != want.LeaseUntil || got.Attempt != want.Attempt {
		b.Errorf("%s: it is stored as %s\nthe model has %s", b.what, show(got), show(want))
	}
}
