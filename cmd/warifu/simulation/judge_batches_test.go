package simulation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
)

// This file has the rules that only a batch handler needs. All the others apply to each event of a batch.

// stragglerWait is how long a granted event waits for the other claims of its batch.
const stragglerWait = 5 * time.Second

func (l *ledger) judgeBatches(v *verdict, h *history) {
	if h.service.batchSize == 0 {
		return
	}
	grants := h.grants()
	for i, g := range grants {
		switch r := g.run; {
		case !g.ranProtected():
		case r.outcome == split && !l.cutShort(r):
			v.add(sharedFate, h, fmt.Sprintf("token %d was given up after its batch had failed without effect", g.fence))
		case r.outcome == split && !r.outlastedGrace() && g.failures > mostFailures(grants[:i]):
			v.add(sharedFate, h, fmt.Sprintf("token %d counts as a failure, although the event has not failed alone", g.fence))
		case r.shared && i > 0 && grants[i-1].leftUnknown() && !g.first:
			v.add(sharedFate, h, fmt.Sprintf("token %d shared a call after an unknown outcome", g.fence))
		}
	}
	for _, r := range h.runs {
		if r.shared {
			v.counts["batch: a shared run "+string(r.outcome)]++
		}
		if r.calls > 1 && r.outcome == succeeded {
			v.counts["batch: success after a split"]++
		}
		if r.shared && r.undeclared && h.failure == "" {
			v.counts["batch: a healthy event's outcome is unknown"]++
		}
	}
}

// cutShort reports whether something ended a run while it waited for the call of its half.
func (l *ledger) cutShort(r *run) bool {
	cause := r.leaseErr()
	ended := min(l.exit(r.process), l.drainStart(r.process)+drainTimeout)
	return r.batch.to == never || ended <= r.batch.to+time.Millisecond || cause != nil && !errors.Is(cause, context.Canceled)
}

// lastCall is when the handler timeout last began.
func (r *run) lastCall() time.Duration { return cmp.Or(r.calledAt, r.from) }

// outlastedGrace reports whether the loop had abandoned the run's last call, and so could not know that it had no effect.
func (r *run) outlastedGrace() bool {
	return r.timedOut && r.to >= r.lastCall()+r.history.service.handlerTimeout+cancelGrace
}

// countsAsTimeout is false for a shared call that returned in time, and without effect.
func (r *run) countsAsTimeout() bool { return r.timedOut && (r.outcome != split || r.outlastedGrace()) }

// mayHaveActed reports whether the worker must assume an effect, unless the run has succeeded.
func (r *run) mayHaveActed() bool { return r.effect || r.undeclared }

// leftUnknown reports whether the record says that the grant's run has failed with an unknown outcome.
func (g *grant) leftUnknown() bool {
	return g.ranProtected() && g.run.outcome == failed && g.run.mayHaveActed() && g.reportedAt != never
}

func mostFailures(grants []*grant) (most int) {
	for _, g := range grants {
		most = max(most, g.failures)
	}
	return most
}

// awaitedCall returns until when a grant may have waited for a call: that of its half, or the one after the call
// that it has just missed. Its worker had nothing to report before then.
func (l *ledger) awaitedCall(grant *recordState, r *run) (until time.Duration) {
	if r != nil {
		if r.outcome == split {
			return r.batch.to
		}
		return 0
	}
	for _, b := range l.batches {
		if b.process == grant.holder && b.overlaps(span{grant.at, grant.at + stragglerWait}) {
			until = max(until, b.to)
		}
	}
	return until
}
