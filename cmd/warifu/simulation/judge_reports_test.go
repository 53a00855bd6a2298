package simulation

import (
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// This file checks the runs that have no lease, in the ledger of a simulation. A run is unprotected if its
// worker ran it without a grant during an outage (it failed open). It is observed if its worker is in
// observe mode, which runs every handler. Workers must report both afterwards. If a report shows a problem,
// the server raises a finding for the operator.

const (
	// reportBound is how long a client may take after an outage to report a run.
	reportBound = 30 * time.Second
	// unendedBound is how long a client may take to notice a run that its caller has left open.
	unendedBound = leaseMax
)

// judgeReports checks that the server learns of each unprotected or observed effect, and that an
// observing worker takes no lease.
func (l *ledger) judgeReports(v *verdict, h *history) {
	for _, r := range h.effects() {
		switch {
		case r.unprotected && r.reconciled == never && l.couldReport(r, l.now()):
			v.add(reported, h, fmt.Sprint("no worker reconciled the unprotected run at ", r.from.Round(time.Millisecond)))
		case r.observed && len(h.records) == 0 && !h.hasFinding(r) && l.couldReport(r, l.now()) && !h.outlived(l.trueTime()):
			v.add(reported, h, fmt.Sprint("the store has no record of the observed run at ", r.from.Round(time.Millisecond)))
		}
	}
	if slices.ContainsFunc(h.records, func(s recordState) bool { return s.state == claim.InProgress && s.holder != nil && s.holder.observes }) {
		v.add(reported, h, "an observing worker took a lease")
	}
}

// explainObserved explains a repeat in which at least one run was observed.
func (l *ledger) explainObserved(first, second *run) (cause string, allowed bool) {
	h := first.history
	switch {
	case first.unprotected && !l.mayFailOpen(first), second.unprotected && !l.mayFailOpen(second):
		return "a run was unprotected under FAIL_CLOSED", false
	case second.observed:
		return "the second run was observed", true
	case second.unprotected:
		return "an unprotected run followed an observed one", true
	case h.outlived(second.started):
		return "the record expired", true
	case l.believedWrongClock(span{h.sentAt[0], second.from}):
		return "a wrong clock outlasted the jump detection", true
	case h.firstSeen(func(s recordState) bool { return s.fence < second.fence && s.state == claim.Completed }) != never:
		return "an event was granted after its report was stored", false
	case h.hasFinding(first): // a report from the journal is reconciled like an unprotected run
		return "an observed run, with a finding", true
	case h.heldAfter(first.to, second.fence):
		return "an enforcing worker held the event when it was reported", true
	case l.couldReport(first, second.granted()):
		return "the observed run finished, and its worker had time to report it", false
	}
	return "the observed run was not reported yet", true
}

// couldReport reports whether a worker that knew of the run had time to report it before the given time.
func (l *ledger) couldReport(r *run, before time.Duration) bool {
	known, stopped := r.to, l.stopped(r.process)
	switch {
	case r.observed && (r.outcomeUnknown() || !l.knownFinished(r, before)): // only a success is reported
		return false
	case r.history.style.usesClaim && r.outcome != succeeded:
		known += unendedBound
	case r.history.large:
		known += recoveryBound
	}
	if r.observed && slices.ContainsFunc(l.clockSteps, span{r.from - clockSuspicion, known + reportBound}.overlaps) {
		return false // the event time may look invalid or too old
	}
	for _, refused := range l.refusals(span{known, before}) {
		known = max(known, refused.to)
	}
	if l.hasCalmPeriod(reportBound, r.process.host, span{known, min(before, stopped)}) {
		return true
	}
	for p, started := range l.starts {
		inherits := r.history.service.fileJournal && p.host == r.process.host && started > r.from
		if inherits && l.hasCalmPeriod(reportBound, p.host, span{max(known, started), min(before, l.stopped(p))}) {
			return true
		}
	}
	return false
}

// refusals lists the periods during s in which a reachable store may refuse a new record.
func (l *ledger) refusals(s span) []span {
	all := slices.Clone(l.storeFull)
	for _, step := range l.clockSteps {
		all = append(all, span{step.from, step.to + clockSuspicion})
	}
	return slices.DeleteFunc(all, func(o span) bool { return !o.overlaps(s) })
}

// outlived reports whether the event is older than its retention at the given true time.
func (h *history) outlived(at time.Time) bool {
	return at.Sub(h.created) >= h.service.retention()-clockTolerance
}

// heldAfter reports whether a grant below the given token was not released by the given time.
func (h *history) heldAfter(at time.Duration, below int64) bool {
	return slices.ContainsFunc(h.records, func(grant recordState) bool {
		released := h.firstSeen(func(s recordState) bool { return s.fence >= grant.fence && s.state == claim.Released })
		return grant.fence < below && released >= at
	})
}
