package storagetest

import (
	"fmt"
	"testing"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// SweepBetween tests writes that occur after a sweep finds a record and before it deletes it. Each
// case runs just before, at and just after the time when the record becomes due for deletion. The
// result must match that of Model, the in-memory reference store.
//
// setHook must make the next sweep of s that finds a due record call hook once, before deleting.
// The hook calls methods of s. A nil hook removes the previous one.
func SweepBetween(t *testing.T, open Opener, setHook func(s storage.Store, hook func())) {
	t.Helper()
	for _, from := range betweenStates {
		t.Run(from.name, func(t *testing.T) {
			t.Parallel()
			e := newEnv(t, open)
			for _, act := range betweenActions {
				for late := claim.Time(-1); late <= 1; late++ {
					b := &betweenCase{env: e, late: late, what: fmt.Sprintf("%s, %+d µs", act.name, late)}
					b.run(from.make, act.do, setHook)
				}
			}
		})
	}
}

// betweenStates are the states in which the sweep finds the record.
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

// betweenActions are the interleaved operations. Some are rejected in some states.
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

// claimAs runs one claim as a server would: it inserts or reads the record, and replaces the record
// if the decision requires that.
func (e *env) claimAs(req claim.Request) {
	e.Helper()
	f := e.insert(req)[0]
	if step := claim.Decide(&f.Record, &req, f.Now); step.Swap.Kind != claim.NoSwap {
		e.replace(step.Swap)
	}
}

type betweenCase struct {
	*env
	late claim.Time // time of the sweep, relative to when the record becomes due
	what string
}

// run performs one action on both stores and compares their records. The tested store gets the
// action in the middle of its sweep, and the model gets it before its sweep.
func (b *betweenCase) run(build func(*env, claim.Record) claim.Record, act func(*env, claim.Record), setHook func(storage.Store, func())) {
	b.Helper()
	model := &env{T: b.T, clock: b.clock, grace: b.grace, store: NewModel(b.clock.Now, b.grace)}
	start := b.now()
	var recs [2]claim.Record
	for i, e := range []*env{b.env, model} {
		b.goTo(start)
		recs[i] = build(e, e.granted(request("a", 1)))
	}
	b.goTo(recs[0].ExpiresAt.Add(b.grace) + b.late)
	done := false
	do := func() { done = true; act(b.env, recs[0]) }
	setHook(b.store, do)
	b.sweepAll(storage.SweepLimitMax, func() {})
	if !done { // the sweep may skip the hook only if the record was not due yet
		if b.late >= 0 {
			b.Fatalf("%s: the sweep did not find the due record", b.what)
		}
		setHook(b.store, nil)
		do()
	}
	act(model, recs[1])
	model.sweepAll(storage.SweepLimitMax, func() {})
	b.compare(model, recs[0])
	// Expire and sweep any remaining record, so that the next case starts empty.
	b.goTo(b.now().Add(100 * testRetention))
	b.sweepAll(storage.SweepLimitMax, func() {})
	b.wantAbsent(key("a"))
}

// compare checks that the store matches the model. Fencing tokens only have to increase.
func (b *betweenCase) compare(model *env, was claim.Record) {
	b.Helper()
	got, want := b.get(key("a"))[0].Record, model.get(key("a"))[0].Record
	if got.State != claim.Absent && got.AttemptID != was.AttemptID && got.Fence <= was.Fence {
		b.Errorf("%s: fence = %d, want above %d", b.what, got.Fence, was.Fence)
	}
	if got.State != want.State || got.AttemptID != want.AttemptID || got.ExpiresAt != want.ExpiresAt || got.LeaseUntil != want.LeaseUntil || got.Attempt != want.Attempt {
		b.Errorf("%s: it is stored as %s\nthe model has %s", b.what, show(got), show(want))
	}
}
