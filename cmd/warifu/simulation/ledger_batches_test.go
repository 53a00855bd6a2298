package simulation

import (
	"fmt"
	"slices"
	"time"
)

// This file is the part of the ledger that traces the calls of a batch handler.

// split is the outcome of a shared call that fails without effect. The attempt's next call continues its run.
const split outcome = "is split"

// batch is a call of a batch handler, and those for its halves.
type batch struct {
	span
	process *process
}

// inBatch is what only the run of a batch handler has.
type inBatch struct {
	batch      *batch
	calls      int
	calledAt   time.Duration // last
	shared     bool          // one of its calls had other events
	undeclared bool          // the handler has neither reported on it, nor ruled out an effect
	// leaseErr returns why the attempt's context has ended, even while the run waits for its next call.
	leaseErr func() error
}

// beginCall starts or continues each item's run, and decides whether it fails.
func (l *ledger) beginCall(p *process, items []*bulkItem) {
	var b *batch
	for _, it := range items {
		l.locked(func() {
			runs := l.byName[it.name].runs
			if i := slices.IndexFunc(runs, func(r *run) bool { return r.outcome == split && r.attempt == it.Grant.AttemptID && r.process == p }); i >= 0 {
				it.run, b = runs[i], runs[i].batch
			}
		})
		if it.run == nil {
			it.run, _ = l.begin(it.event, p, it.Grant.Fence, it.Grant.AttemptID)
		}
	}
	l.locked(func() {
		if b == nil {
			b = &batch{span{from: l.now()}, p}
			l.batches = append(l.batches, b)
		}
		b.to = never
		names := make([]string, len(items))
		for i, it := range items {
			names[i] = it.name
		}
		for _, it := range items {
			r, earlier := it.run, 0
			for _, o := range r.history.runs {
				earlier += o.calls
			}
			if earlier < it.failures {
				it.fails = it.failure
			}
			r.to, r.outcome = never, ""
			r.inBatch = inBatch{batch: b, calls: r.calls + 1, calledAt: l.now(), shared: r.shared || len(items) > 1, leaseErr: it.Err}
			l.addLine(line{event: it.event, text: fmt.Sprintf("the call has %v; failure %q, which %s", names, it.fails, it.blame)})
		}
	})
}

func (l *ledger) endInCall(r *run, o outcome, undeclared bool) {
	l.end(r, o)
	l.locked(func() { r.undeclared, r.batch.to = undeclared, l.now() })
}
