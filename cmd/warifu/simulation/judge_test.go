package simulation

import (
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// The judge checks the ledger, which records what happened to each event in a simulation. It allows a
// repeated effect only if a documented cause explains it. Each explain function returns the cause, and
// whether the guarantees allow it.
//
// A run is one call of a handler. An unprotected run had no grant, because its client failed open during an
// outage. The client keeps such runs in a journal and reports them later, and the server raises a finding if
// one was a repeat. An observed run comes from a worker that runs every handler and only reports it. Under
// the policy HOLD, an expired lease allows no takeover.

const (
	// recoveryBound is how long a client may take after an outage to store a completion.
	recoveryBound = 20 * time.Second
	// policyDelay is how long a changed policy may take to reach every server and client.
	policyDelay = time.Minute
	// clockTolerance is the largest clock error that a store follows.
	clockTolerance = time.Hour
	// clockSuspicion is how long a store distrusts its clock after a jump.
	clockSuspicion = 10 * time.Minute
)

type rule string

const (
	noRepeat   rule = "repeated effect"
	noLoss     rule = "lost event"
	progress   rule = "no progress"
	isolation  rule = "one message harmed others"
	noSilence  rule = "silent stall"
	fenceOrder rule = "fencing tokens out of order"
	keyOrder   rule = "messages of a key out of order"
	available  rule = "protection lost without an outage"
	unattended rule = "a person was needed"
	reported   rule = "a run was not reported correctly"
	scheduled  rule = "an event ran outside its schedule"
	noClutter  rule = "a needless record"
	sharedFate rule = "a batch harmed an event needlessly"
)

type counts map[string]int

type verdict struct {
	violations []violation
	counts     counts
}

type violation struct {
	rule  rule
	event *event
	text  string
}

func (l *ledger) judge() verdict {
	l.mu.Lock()
	defer l.mu.Unlock()
	v := verdict{counts: counts{"events": len(l.histories), "faults": len(l.faults)}}
	for _, h := range l.histories {
		if len(h.steps) > 0 {
			l.judgeSteps(&v, h)
		} else {
			l.judgeRepeats(&v, h)
			l.judgeProgress(&v, h)
			l.judgeBatches(&v, h)
		}
		l.judgeEnd(&v, h)
		l.judgeProtection(&v, h)
		l.judgePeople(&v, h)
		l.judgeReports(&v, h)
		judgeFences(&v, h)
		judgeIsolation(&v, h)
		for _, k := range h.lookups {
			v.counts["lookup: "+string(k.result)]++
		}
		v.counts.addRuns(h)
	}
	l.judgeKeyOrder(&v)
	l.judgeBookkeeping(&v)
	return v
}

func (c counts) add(other counts) {
	for name, n := range other {
		c[name] += n
	}
}

// addRuns counts the runs by the features that they used.
func (c counts) addRuns(h *history) {
	for _, r := range h.runs {
		if r.observed {
			c["run: observed"]++
		}
		if r.process.consumer != h.service.name {
			c["run: under an alias"]++
		}
		if h.service.entry == viaCaller {
			c["run: "+h.style.String()]++
		}
	}
}

func (v *verdict) add(r rule, h *history, text string) {
	v.violations = append(v.violations, violation{r, h.event, text})
}

func (l *ledger) judgeRepeats(v *verdict, h *history) {
	effects := h.effects()
	for i, second := range effects {
		for _, first := range effects[:i] {
			cause, allowed := l.explain(first, second)
			if !allowed {
				v.add(noRepeat, h, fmt.Sprintf("%s (runs at %s and %s)", cause, first.from.Round(time.Millisecond), second.from.Round(time.Millisecond)))
				return
			}
			v.counts["repeat: "+cause]++
		}
	}
}

// explain looks for the cause of a repeat. It must concern these two runs.
func (l *ledger) explain(first, second *run) (cause string, allowed bool) {
	if first.observed || second.observed {
		return l.explainObserved(first, second)
	}
	if first.unprotected || second.unprotected {
		return l.explainUnprotected(first, second)
	}
	return l.explainGrants(first, second)
}

// explainGrants explains a repeat in which both runs had a grant.
func (l *ledger) explainGrants(first, second *run) (cause string, allowed bool) {
	if second.fence < first.fence { // a pause delayed the earlier grant
		first, second = second, first
	}
	h := first.history
	takeover := h.firstSeen(func(s recordState) bool { return s.fence > first.fence })
	if !second.unprotected { // or else its claim may have reached the store only after the run
		takeover = min(takeover, second.from)
	}
	switch {
	case l.believedWrongClock(span{first.from, second.from}):
		return "a wrong clock outlasted the jump detection", true
	case first.recordExpiredBy(second.started) && !h.service.eventTimes && h.recreated(first.fence, second.fence):
		return "the record expired", true
	case first.fence == second.fence:
		return "one grant ran twice", false
	case h.firstSeen(func(s recordState) bool { return s.fence == first.fence && s.state == claim.Completed }) != never:
		return "the first run was completed", false
	case slices.Contains(h.retried, first.fence):
		return "an operator retried", true
	case h.service.recovers:
		return l.explainRecovery(first, takeover)
	case !l.policyAllows(first, first.recordCreated(), func(p policy) bool { return !p.hold }):
		return "the policy is HOLD, and no operator retried", false
	case first.process == second.process && !h.style.usesClaim && l.knownFinished(first, second.from) && takeover == second.granted():
		return "the worker still held the first run's completion", false
	}
	return l.explainTakeover(first, takeover)
}

// explainTakeover decides whether a run may have lost its grant at the given time.
func (l *ledger) explainTakeover(r *run, at time.Duration) (cause string, allowed bool) {
	switch {
	case r.outcome == failed && r.to <= at:
		return "the handler failed after its effect", true
	case r.outcome == succeeded && l.couldComplete(r, at):
		return "the first run finished, and its worker had time to complete it", false
	case r.outcome == succeeded && l.mustHandOver(r, at):
		cause, n := l.explainHandover(r, at)
		return cause, n != needless
	case l.endedByStop(r, at):
		return "the worker stopped before the completion", true
	case l.onlyDowntime(r, at):
		return "the first run finished, and only Warifu's downtime kept it from being completed", false
	case l.forcedLeaseLoss(r, at):
		return "the lease expired during an outage, pause or clock step", true
	}
	return "the lease was lost although a server was reachable", false
}

// explainUnprotected explains a repeat in which at least one run had no grant.
func (l *ledger) explainUnprotected(first, second *run) (cause string, allowed bool) {
	s := first.history.service
	// The store can compare the runs only once both have been reported.
	compared, age, journalLost := second.from, second.started.Sub(first.started), false
	for _, r := range []*run{first, second} {
		switch {
		case !r.unprotected:
		case !l.mayFailOpen(r):
			return "a run was unprotected under FAIL_CLOSED", false
		case r.reconciled != never:
			compared, age = max(compared, r.reconciled), max(age, r.reconciledTime.Sub(first.started))
		case !s.fileJournal && l.exits[r.process] > 0:
			journalLost = true
		}
	}
	sameJournal := first.process == second.process || s.fileJournal && first.process.host == second.process.host
	sameName := first.process.consumer == second.process.consumer // a client does not know the aliases
	switch {
	case first.unprotected && sameJournal && sameName && l.knownFinished(first, second.from) && second.from < first.reconciled:
		return "the worker's journal lists the event as finished", false
	case first.history.hasFinding(first) || first.history.hasFinding(second):
		return "an unprotected run, with a finding", true
	case first.fence != 0 && second.fence != 0:
		return l.explainGrants(first, second)
	case journalLost:
		return "an unprotected run, lost with a memory journal", true
	case age >= s.retention()-clockTolerance:
		return "the record expired", true
	case l.believedWrongClock(span{first.from, compared}):
		return "a wrong clock outlasted the jump detection", true
	}
	return "an unprotected run has no finding", false
}

func (l *ledger) mayFailOpen(r *run) bool {
	return r.history.service.openAtStart || l.policyAllows(r, r.granted(), func(p policy) bool { return p.failOpen })
}

// judgeFences checks that tokens increase, also across a repair of the clock.
func judgeFences(v *verdict, h *history) {
	var seen []int64
	for _, s := range h.records {
		if !slices.Contains(seen, s.fence) {
			seen = append(seen, s.fence)
		}
	}
	if !slices.IsSorted(seen) {
		v.add(fenceOrder, h, fmt.Sprint("the store granted ", seen))
	}
}

// judgeEnd checks that the event has finished, with an effect or as a dead letter.
func (l *ledger) judgeEnd(v *verdict, h *history) {
	switch {
	case h.dropped: // a duplicate would hide the loss
		v.add(noLoss, h, "a message was acknowledged without an outcome or a copy")
	case h.unsettled > 0 || slices.ContainsFunc(h.runs, func(r *run) bool { return r.to == never }):
		v.add(progress, h, "the event is unfinished long after the last fault")
	case len(h.effects()) == 0 && len(h.deadLetters) == 0:
		l.judgeLoss(v, h)
	}
}

func (l *ledger) believedWrongClock(s span) bool {
	return slices.ContainsFunc(l.believed, s.overlaps)
}

func (h *history) firstSeen(match func(recordState) bool) time.Duration {
	if i := slices.IndexFunc(h.records, match); i >= 0 {
		return h.records[i].at
	}
	return never
}

// recordExpiredBy reports whether the run's record may be gone at the given true time. Its retention counts from its first
// grant, and it outlasts each later grant by a redelivery window.
func (r *run) recordExpiredBy(at time.Time) bool {
	h := r.history
	retained := func(o *run) bool {
		sameRecord := o.fence != 0 && o.fence <= r.fence && !h.recreated(o.fence, r.fence)
		return sameRecord && at.Sub(o.started) >= h.service.retention()-clockTolerance
	}
	return at.Sub(r.started) >= h.service.window-clockTolerance && slices.ContainsFunc(h.runs, retained)
}

// recreated reports whether the event got a new record after one grant and by another.
func (h *history) recreated(after, by int64) bool {
	return slices.ContainsFunc(h.records, func(s recordState) bool { return s.first && s.fence > after && s.fence <= by })
}

// hasFinding reports whether a finding names the run. The proxy passes no attempt ID on, so any
// finding about the event counts for a run behind it.
func (h *history) hasFinding(r *run) bool {
	return slices.Contains(h.findings, r.attempt) || r.attempt == "" && len(h.findings) > 0
}

func (r *run) granted() time.Duration {
	return min(r.from, r.history.firstSeen(func(s recordState) bool { return s.fence == r.fence }))
}

// recordCreated is when the run's record got its lease policy, which takeovers keep.
func (r *run) recordCreated() time.Duration {
	for _, s := range slices.Backward(r.history.records) {
		if s.first && s.fence <= r.fence {
			return r.history.firstSeen(func(o recordState) bool { return o.fence == s.fence })
		}
	}
	return r.granted()
}

// policyAllows reports whether a matching policy can have applied to the run since the given time.
func (l *ledger) policyAllows(r *run, since time.Duration, match func(policy) bool) bool {
	return slices.ContainsFunc(l.policies[r.history.service], func(p *policySpan) bool {
		return match(p.policy) && p.from <= r.from && !l.hasCalmPeriod(policyDelay, r.process.host, span{p.to, since})
	})
}

// knownFinished reports whether the client knew of a run's success by the given time. The
// proxy learns of it only from the response, which a fault can still hold up.
func (l *ledger) knownFinished(r *run, at time.Duration) bool {
	known := r.to + time.Second
	if r.history.large {
		known += recoveryBound
	}
	return r.outcome == succeeded && known <= min(at, l.stopped(r.process)) &&
		!slices.ContainsFunc(l.faults, func(f *faultSpan) bool { return f.from >= r.to && f.from < known })
}
