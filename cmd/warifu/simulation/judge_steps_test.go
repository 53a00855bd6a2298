package simulation

import (
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// This file has the judge's rules for an event with steps. They replace those that assume one effect per event.

const (
	finishedStepRan rule = "a finished step ran again"
	stepResult      rule = "a step returned a result that was not saved"
	stepHeld        rule = "a held step was not held"

	// unsavedMemory is how long a client remembers a result that no record has.
	unsavedMemory = time.Hour
)

func (l *ledger) judgeSteps(v *verdict, h *history) {
	for i, c := range h.calls {
		v.counts["step: called via "+string(h.service.entry)]++
		l.judgeRerun(v, c)
		judgeStart(v, c)
		for _, first := range h.calls[:i] {
			if first.step == c.step && first.effect && c.effect {
				l.judgeStepRepeat(v, first, c)
			}
		}
	}
	for _, r := range h.returns {
		judgeReturn(v, r)
	}
	for _, k := range h.stepLookups {
		v.counts["step lookup: "+string(k.result)]++
	}
	if s := h.stepWithoutEffect(); s != nil && h.firstSeen(func(s recordState) bool { return s.state == claim.Completed }) != never {
		v.add(noLoss, h, "the event was completed without step "+s.name)
	}
}

// judgeRerun checks I13, whether or not the call has an effect.
func (l *ledger) judgeRerun(v *verdict, c *stepCall) {
	h, fence := c.run.history, c.run.fence
	if saved := h.stepState(c.name, claim.StepFinished, func(s *stepState) bool {
		return c.run.protected() && s.at <= c.from && s.fence <= fence && !l.completedAndExpired(s.fence, c.run)
	}); saved != nil {
		v.add(finishedStepRan, h, fmt.Sprintf("%s was called with token %d, although %s", c.name, fence, saved))
	}
}

// completedAndExpired reports whether the record of that grant had ended in this way before a later run.
func (l *ledger) completedAndExpired(fence int64, later *run) bool {
	h := later.history
	// The trace can miss a completion whose server crashed, and has none from an unprotected or observed run.
	completed := h.count(func(r *run) bool { return r.outcome == succeeded && r.to <= later.from }) > 0
	expired := h.count(func(r *run) bool { return r.fence != 0 && r.fence <= fence && r.recordExpiredBy(later.started) }) > 0
	return h.recreated(fence, later.fence) && completed && (expired || l.believedWrongClock(span{h.sentAt[0], later.from}))
}

// judgeStart checks that the store had a held step's start before its function ran.
func judgeStart(v *verdict, c *stepCall) {
	switch {
	case !c.held, c.run.observed:
	case c.run.unprotected:
		v.add(stepHeld, c.run.history, c.name+" ran unprotected")
	case c.start() == nil:
		v.add(stepHeld, c.run.history, c.name+" ran before its start was saved")
	}
}

// start returns the latest start of the step that the call's grant had saved before it, or nil.
func (c *stepCall) start() *stepState {
	for _, s := range slices.Backward(c.run.history.stepStates) {
		if s.name == c.name && s.status == claim.StepStarted && s.fence == c.run.fence && s.at <= c.from {
			return &s
		}
	}
	return nil
}

// judgeReturn checks that a step returns what the record has, and only once the record has it. Without a
// grant, the value must come from a call in the same process.
func judgeReturn(v *verdict, r stepReturn) {
	h := r.run.history
	calls := h.callsWhere(func(c *stepCall) bool { return c.name == r.name && c.value == r.value && c.effect })
	saved := h.stepState(r.name, claim.StepFinished, func(s *stepState) bool { return s.fence == r.run.fence && s.at <= r.at })
	other := h.stepState(r.name, claim.StepFinished, func(s *stepState) bool {
		return s.value != "" && s.value != r.value && !h.recreated(min(s.fence, r.run.fence), max(s.fence, r.run.fence))
	})
	switch {
	case len(calls) == 0:
		v.add(stepResult, h, fmt.Sprintf("%s returned %q, which no effect had", r.name, r.value))
	case !r.run.protected() && calls[0].run.process != r.run.process:
		v.add(stepResult, h, fmt.Sprintf("%s returned another worker's %q without a grant", r.name, r.value))
	case r.run.protected() && saved == nil:
		v.add(stepResult, h, r.name+" returned before its result was saved")
	case r.run.protected() && other != nil:
		v.add(stepResult, h, fmt.Sprintf("%s returned %q, although %s", r.name, r.value, other))
	case calls[0].run != r.run:
		v.counts["step: replayed"]++
	}
}

func (l *ledger) judgeStepRepeat(v *verdict, first, second *stepCall) {
	cause, allowed := l.explainStepRepeat(first, second)
	if !allowed {
		v.add(noRepeat, first.run.history, fmt.Sprintf("%s (%s and %s)", cause, first.value, second.value))
	}
	v.counts["step repeat: "+cause]++
}

func (l *ledger) explainStepRepeat(first, second *stepCall) (cause string, allowed bool) {
	granted := first.run.protected() && second.run.protected()
	if granted && second.run.fence < first.run.fence { // a pause delayed the earlier grant
		first, second = second, first
	}
	a, b := first.run, second.run
	switch {
	case a.observed || b.observed:
		return "a run was observed", true
	case a.unprotected && !l.mayFailOpen(a), b.unprotected && !l.mayFailOpen(b):
		return "a run was unprotected under FAIL_CLOSED", false
	case l.remembers(first, second):
		return "the worker still had the first result", false
	case !granted:
		return "a run was unprotected", !first.held
	case l.completedAndExpired(a.fence, b):
		return "the event was completed, and has expired", true
	case first.held:
		return l.explainHeldRepeat(first, b.granted())
	}
	return l.explainUnsaved(first, second)
}

// remembers reports whether the client of the second call knew the first one's result, and had never been able to save it.
func (l *ledger) remembers(first, second *stepCall) bool {
	a, b, h := first.run, second.run, first.run.history
	saved := h.stepState(first.name, claim.StepFinished, func(s *stepState) bool { return s.at >= first.to && s.at <= second.from }) != nil
	completed := h.count(func(r *run) bool { return r.process == a.process && r.outcome == succeeded && r.to <= second.from }) > 0
	return a.process == b.process && first.outcome == succeeded && !saved && !completed &&
		first.to < second.from && second.from-first.to < unsavedMemory && !(a.protected() && b.protected() && h.recreated(a.fence, b.fence))
}

// explainHeldRepeat allows a repeat only if the first call's own start was closed by someone who may be wrong.
func (l *ledger) explainHeldRepeat(first *stepCall, regranted time.Duration) (cause string, allowed bool) {
	h, fence, start := first.run.history, first.run.fence, first.start()
	closed := h.stepState(first.name, claim.StepNoEffect, func(s *stepState) bool {
		return start != nil && s.number == start.number && s.fence >= fence && !h.recreated(fence, s.fence)
	})
	switch {
	case closed == nil:
		return "a held step ran again while it was open or finished", false
	case closed.source == claim.ByWorker:
		return "a worker reported no effect for a held step that had one", false
	case closed.source == claim.ByOperator:
		return "an operator retried a held step", slices.Contains(h.retryAsked, fence)
	case !slices.ContainsFunc(h.stepLookups, func(k lookup) bool { return k.result == effectMissing && first.from <= k.at && k.at <= regranted }):
		return "no lookup cleared the held step", false
	case first.visible.After(h.leaseEnds[fence].Add(recoveryDelay)):
		return "a held step's effect appeared after the recovery delay", true
	case slices.ContainsFunc(l.wrongClocks, span{first.from, regranted}.overlaps):
		return "a clock step shortened the recovery delay", true
	}
	return "the lookup of a held step did not wait for the recovery delay", false
}

// explainUnsaved decides why the record lacked the result of a plain step when the event was granted again.
func (l *ledger) explainUnsaved(first, second *stepCall) (cause string, allowed bool) {
	r, h := first.run, first.run.history
	regranted := min(second.run.from, h.firstSeen(func(s recordState) bool { return s.fence > r.fence }))
	left := span{first.to, min(regranted, l.stopped(r.process))}
	undisturbed := !l.disturbed(r.process.host, span{r.from - faultMemory, first.to + completeBound})
	switch {
	case !first.known && first.to <= regranted:
		return "the step's outcome was unknown", true
	case first.known && (l.hasCalmPeriod(recoveryBound, r.process.host, left) || undisturbed && left.to-left.from >= completeBound):
		return "the step finished, and its worker had time to save it", false
	case slices.Contains(h.retried, r.fence):
		return "an operator retried", true
	case first.known && l.mustHandOver(r, regranted):
		cause, n := l.explainHandover(r, regranted)
		return cause, n != needless
	case l.stopped(r.process) <= regranted:
		return "the worker stopped before the save", true
	case r.timedOut && first.to > r.from+h.service.handlerTimeout:
		return "the step outlived its handler's timeout", true
	case l.forcedLeaseLoss(r, regranted):
		return "the lease expired during an outage, pause or clock step", true
	}
	return "the lease was lost although a server was reachable", false
}

// explainStepDoubt returns why the steps put a grant in doubt whatever its worker reports, or "".
func (l *ledger) explainStepDoubt(h *history, grant *recordState, d doubt) string {
	r := h.runOf(grant)
	switch {
	case slices.ContainsFunc(h.calls, func(c *stepCall) bool {
		return c.run == r && !c.known && c.to < min(l.exit(grant.holder), d.at) && (c.held || grant.hold)
	}):
		return "a step ended with an unknown outcome"
	case len(h.stepStates) > 0 && (d.age >= h.service.retention()-clockTolerance || l.believedWrongClock(span{h.sentAt[0], d.at})):
		return "an event with steps reached its expiry"
	}
	return ""
}
