package simulation

import (
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// This file checks what the consumer loop keeps on an event's record. All duplicates of the event share one
// retry schedule, one count of crashes and one last try.

const (
	// maxAttempts is the consumer loop's default.
	maxAttempts = 5
	// killsPerEvent is three crashes and the last try.
	killsPerEvent = 4
)

func (l *ledger) judgeProgress(v *verdict, h *history) {
	if h.service.entry != viaQueue || len(h.records) == 0 {
		return
	}
	grants := h.grants()
	l.judgeCrashCounts(v, h, grants)
	l.judgeStops(v, grants)
	var t tally
	for i, g := range grants {
		if t.restartsAt(g) {
			t = tally{}
		}
		if i > 0 && g.ranProtected() && !g.first {
			l.judgeRun(v, &t, grants[i-1], g)
		}
		l.addTo(&t, g)
	}
}

// judgeCrashCounts checks that only a grant whose holder had no chance to report counts as a crash.
func (l *ledger) judgeCrashCounts(v *verdict, h *history, grants []*grant) {
	crashes := 0
	for i, g := range grants[1:] {
		switch before := grants[i]; {
		case before.silent():
			crashes++
			if cause, n := l.explainSilence(h, &before.recordState, g.at); n == needless && !g.first && before.owesReport() {
				v.add(reported, h, fmt.Sprintf("token %d looked like a crash, although %s", before.fence, cause))
			}
		case before.reportedAt != never:
			crashes = 0
		}
		if g.crashes > crashes {
			v.add(reported, h, fmt.Sprintf("token %d follows %d crashes, and its record counts %d", g.fence, crashes, g.crashes))
		}
	}
}

// owesReport is false for a success, which judgeRepeats covers. It is also false if the worker failed open and then
// had an effect or timed out: it never learned of its grant, and may not release it.
func (g *grant) owesReport() bool {
	return g.run == nil || g.run.outcome != succeeded && !(g.run.unprotected && (g.run.mayHaveActed() || g.run.timedOut))
}

// crashedOut reports whether enough consecutive grants for a dead letter had expired without a report by the given time.
func (h *history) crashedOut(at time.Duration) bool {
	crashes := 0
	for _, g := range h.grants() {
		if expiry := h.leaseExpiries[g.fence]; g.at < at && (g.silent() || min(g.reportedAt, g.closedAt) >= expiry) {
			crashes++
		}
		if crashes >= killsPerEvent {
			return true
		}
		if g.reportedAt != never {
			crashes = 0
		}
	}
	return false
}

// tally is what certainly counts against an event since its progress last started anew.
type tally struct {
	kills    int    // consecutive runs during which the worker was killed
	lastKill *grant // nil without any
	unknown  int    // reported failures with an unknown outcome
	givenUp  bool
}

func (g *grant) ranProtected() bool { return g.run != nil && !g.run.unprotected }

func (g *grant) inReplay() bool { return g.run != nil && g.run.source().queue == replayable }

// restartsAt reports whether the grant may start without progress. A replay keeps the crashes of earlier replays.
func (t *tally) restartsAt(g *grant) bool {
	return g.first || g.inReplay() && (t.lastKill == nil || !t.lastKill.inReplay())
}

func (l *ledger) addTo(t *tally, g *grant) {
	r := g.run
	if t.givenUp { // a message that was sent again has dropped the schedule
		*t = tally{}
	}
	switch {
	case g.reportedAt == never:
		if g.ranProtected() && g.silent() && !l.graceful[r.process] && l.exit(r.process) <= r.to {
			t.kills, t.lastKill = t.kills+1, g
		}
	case g.due == claim.Never:
		*t = tally{givenUp: true}
	case r == nil, t.unknown == 0 && !r.mayHaveActed(), slices.Contains(r.history.retried, g.fence), g.inReplay():
		*t = tally{}
	case r.outcome == failed && r.mayHaveActed() && !r.cancelled && r.to < l.stopped(r.process):
		*t = tally{unknown: t.unknown + 1}
	default:
		*t = tally{unknown: t.unknown}
	}
}

// judgeRun checks that the event's progress allowed the run of a grant.
func (l *ledger) judgeRun(v *verdict, t *tally, previous, g *grant) {
	h, from := g.run.history, g.run.source()
	// waited allows for a clock step, after which the ledger's time says nothing about the store's.
	waited := func(since time.Duration) bool {
		return g.at-since >= h.service.retryPeriod-time.Second || l.clockStepNear(span{since, g.at})
	}
	// A message that is sent after its event was given up gets a run.
	sentAgain := func(since time.Duration) bool { return from.queue == source && (from.count == 1 || waited(since)) }
	at := g.run.from.Round(time.Millisecond)
	switch {
	case slices.Contains(h.retried, previous.fence):
	case t.kills >= killsPerEvent && !sentAgain(l.crashTime(t.lastKill)):
		v.add(isolation, h, fmt.Sprintf("the event ran at %s, after %d crashes", at, t.kills))
	case t.kills == killsPerEvent-1 && !g.inReplay() && !waited(l.crashTime(t.lastKill)) && !(g.crashes >= killsPerEvent && sentAgain(g.at)):
		v.add(isolation, h, fmt.Sprintf("the last try at %s did not wait for the retry period", at))
	case g.inReplay():
	case t.givenUp && !sentAgain(previous.reportedAt):
		v.add(scheduled, h, fmt.Sprintf("the event ran at %s, after it was given up", at))
	case t.unknown >= maxAttempts:
		v.add(scheduled, h, fmt.Sprintf("the event ran at %s, after %d unknown outcomes", at, t.unknown))
	case !t.givenUp && previous.reportedAt != never && g.grantedAt < previous.due && !l.clockStepNear(span{previous.at, g.at}):
		v.add(scheduled, h, fmt.Sprintf("the run at %s came %s before it was due", at, previous.due.Sub(g.grantedAt).Round(time.Millisecond)))
	}
}

// crashTime is when a killed run's lease ended. A wrong clock hides that time, and the grant's own is the bound.
func (l *ledger) crashTime(g *grant) time.Duration {
	if l.clockStepNear(span{g.at, g.run.to}) {
		return g.at
	}
	return g.run.history.leaseExpiries[g.fence]
}

// clockStepNear reports whether the store's clock may have differed from the ledger's during s.
func (l *ledger) clockStepNear(s span) bool {
	return slices.ContainsFunc(l.clockSteps, span{s.from - clockSuspicion, s.to}.overlaps)
}

// judgeBookkeeping checks that the loop keeps no records of its own. No service here needs one: their broker has
// a delivery limit and keeps the order of keys.
func (l *ledger) judgeBookkeeping(v *verdict) {
	if len(l.bookkeeping) > 0 {
		v.violations = append(v.violations, violation{rule: noClutter, text: "the loop stored " + l.bookkeeping[0]})
	}
}
