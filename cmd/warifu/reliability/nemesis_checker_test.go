package reliability_test

import (
	"errors"
	"fmt"
	"slices"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

// The nemesis test injects random failovers, pauses and locks, and records them in a ledger together
// with what the clients saw. This file checks that ledger. A run is a grant that a worker acted on. A
// failover is lossy if the new primary lacks some commits. A server then sets a restore mark, which
// blocks the earlier events that may be lost. Once an operator accepts the mark, they get TOO_OLD. An
// alias is another name of the consumer, from a rename.

// violationClass names a broken guarantee. For a repeated effect, the class is its likely cause. The
// checker chooses it after it has found the violation, so the class excuses nothing.
type violationClass string

const (
	repeatByWaiter     violationClass = "repeat/waiting-claim"
	repeatAfterPause   violationClass = "repeat/paused-server"
	repeatAfterRelease violationClass = "repeat/late-release"
	repeatAfterLock    violationClass = "repeat/lock"
	repeatUnderAlias   violationClass = "repeat/rename"
	repeatOther        violationClass = "repeat/other"
	revokedKeyAccepted violationClass = "revoked-key"
	wrongResult        violationClass = "wrong-result"
	resultOverLimit    violationClass = "result-over-limit"
	fenceOrder         violationClass = "fence-order"
	wrongTooOld        violationClass = "wrong-too-old"
	falseLoss          violationClass = "false-loss"
	unfinishedEvent    violationClass = "unfinished-event"
	unexpectedError    violationClass = "unexpected-error"
)

// revocationDelay is how long a server may take to learn that an API key was revoked.
const revocationDelay = 5 * time.Second

// check adds the violations that the recorded history shows.
func (l *faultLedger) check() {
	for _, e := range l.events {
		slices.SortFunc(e.runs, func(a, b grantedRun) int { return a.started.Compare(b.started) })
		slices.SortFunc(e.answers, func(a, b finalAnswer) int { return a.received.Compare(b.received) })
		if l.checkRuns(e) {
			l.checkResults(e)
			l.checkTooOld(e)
		}
	}
	l.checkFailures()
	l.checkRevocations()
}

// checkFailures excuses only an HTTP error without a reason from a paused server. net/http can answer 400
// if a connection's header timeout expires during the pause, and the SDK reports that as ErrInternal.
func (l *faultLedger) checkFailures() {
	for _, d := range l.failures {
		var failure *warifu.Error
		withoutReason := errors.As(d.err, &failure) && errors.Is(failure, warifu.ErrInternal) && failure.Reason == ""
		if !withoutReason || !slices.ContainsFunc(l.outages[d.server], d.overlaps) {
			l.violate(unexpectedError, "%s on server %d at %s: %v", d.event, d.server, l.clock(d.until), d.err)
		}
	}
}

// checkRuns returns false at an event's first violation, which may explain all later ones.
func (l *faultLedger) checkRuns(e *eventHistory) bool {
	for i := range e.runs {
		later := &e.runs[i]
		for j := range i {
			earlier := &e.runs[j]
			if why := l.whyForbidden(e, earlier, later); why != "" {
				l.violate(l.classify(e, earlier, later), "%s %s: %s, then %s", e.id, why, l.describe(earlier), l.describe(later))
				return false
			}
			// Claims that overlap may be granted in either order.
			ordered := later.sent.After(earlier.started)
			if later.grant.Fence == earlier.grant.Fence || ordered && later.grant.Fence < earlier.grant.Fence {
				l.violate(fenceOrder, "%s: %s, then %s", e.id, l.describe(earlier), l.describe(later))
				return false
			}
		}
	}
	return true
}

// whyForbidden returns why the later run must not follow the earlier one, or "" if it may.
func (l *faultLedger) whyForbidden(e *eventHistory, earlier, later *grantedRun) string {
	if !earlier.effect {
		return ""
	}
	done := e.firstCompletion()
	switch {
	case done != nil && later.started.After(done.received) && !l.mayBeLostGrant(later, done):
		return "was granted after its completion was acknowledged at " + l.clock(done.received)
	case later.started.Before(earlier.grant.LeaseUntil):
		return "was granted during a lease"
	case l.lossBetween(earlier.started, later.sent) != nil:
		// The first grant or its completion may be lost, so the mark covers the event even if the lease has expired.
		return "was granted across a lossy failover"
	case !l.cutOff(earlier.server, period{earlier.started, later.started}):
		// Workers never die and always complete, so only an outage lets a lease expire unreported.
		return "was taken from a holder that could reach the database"
	}
	return ""
}

// mayBeLostGrant reports whether the old primary may have granted a run whose response was delayed.
// The new primary then rightly accepts the completion of the attempt before it.
func (l *faultLedger) mayBeLostGrant(r *grantedRun, done *finalAnswer) bool {
	return l.lossBetween(r.sent, done.received) != nil
}

func (e *eventHistory) firstCompletion() *finalAnswer {
	i := slices.IndexFunc(e.answers, func(a finalAnswer) bool { return !a.tooOld })
	if i < 0 {
		return nil
	}
	return &e.answers[i]
}

// lossBetween returns a lossy failover that had not ended at from, and had begun at until.
func (l *faultLedger) lossBetween(from, until time.Time) *failover {
	for _, f := range l.failovers {
		if f.lossy() && from.Before(until) && f.overlaps(period{from, until}) {
			return f
		}
	}
	return nil
}

// cutOff reports whether a server or the database was down at some time in p. Locks do not count.
func (l *faultLedger) cutOff(server int, p period) bool {
	return slices.ContainsFunc(l.outages[server], p.overlaps) ||
		slices.ContainsFunc(l.failovers, func(f *failover) bool { return f.overlaps(p) })
}

// classify returns the likely cause of a forbidden second run.
func (l *faultLedger) classify(e *eventHistory, earlier, later *grantedRun) violationClass {
	between := period{earlier.started, later.started}
	loss := l.lossBetween(between.from, between.until)
	foundNoRecord := later.grant.Takeover == warifu.NoTakeover
	switch {
	case l.hasRecordUnderAlias(e):
		return repeatUnderAlias
	case loss == nil && slices.ContainsFunc(l.locks, func(lock heldLock) bool { return lock.overlaps(between) }):
		return repeatAfterLock
	case loss == nil:
		return repeatOther
	case later.wait > 0 && !foundNoRecord && later.sent.Before(loss.markedAt):
		return repeatByWaiter
	case slices.ContainsFunc(l.outages[later.server], loss.overlaps) && foundNoRecord:
		return repeatAfterPause
	case later.grant.Takeover == warifu.AttemptReleased:
		return repeatAfterRelease
	}
	return repeatOther
}

// hasRecordUnderAlias reports whether an alias was taken for a separate consumer: a claim found no
// record after a grant, and no failover had lost one in between.
func (l *faultLedger) hasRecordUnderAlias(e *eventHistory) bool {
	for i := 1; i < len(e.runs); i++ {
		previous, r := &e.runs[i-1], &e.runs[i]
		usedAlias := previous.name != firstName || r.name != firstName
		if usedAlias && r.grant.Takeover == warifu.NoTakeover && l.lossBetween(previous.started, r.started) == nil {
			return true
		}
	}
	return false
}

func (l *faultLedger) describe(r *grantedRun) string {
	return fmt.Sprintf("{server %d, %s, sent %s, wait %v, began %s, attempt %d, takeover %v, fence %d, effect %t, large %t}",
		r.server, r.name, l.clock(r.sent), r.wait, l.clock(r.started), r.grant.Attempt, r.grant.Takeover, r.grant.Fence, r.effect, r.large)
}

// checkResults requires every answer to give the result of a run, and all to give the same one.
func (l *faultLedger) checkResults(e *eventHistory) {
	var previous *finalAnswer
	for i := range e.answers {
		a := &e.answers[i]
		switch {
		case a.tooOld:
			continue
		case len(a.result) > resultLimit:
			l.violate(resultOverLimit, "%s: a duplicate got %d bytes at %s", e.id, len(a.result), l.clock(a.received))
			return
		case !slices.ContainsFunc(e.runs, func(r grantedRun) bool { return r.effect && r.result() == a.result }):
			l.violate(wrongResult, "%s as %s: no run had the result %q", e.id, a.name, a.result)
			return
		case previous != nil && previous.result != a.result && !l.mayHaveLost(e, previous, a):
			l.violate(wrongResult, "%s: %q at %s, then %q at %s", e.id, previous.result, l.clock(previous.received), a.result, l.clock(a.received))
			return
		}
		previous = a
	}
}

// mayHaveLost reports whether a failover may have lost the completion that one answer showed before
// another was decided. A completion that was acknowledged before the lag began is never lost.
func (l *faultLedger) mayHaveLost(e *eventHistory, shown, other *finalAnswer) bool {
	first := slices.IndexFunc(e.answers, func(a finalAnswer) bool { return !a.tooOld && a.result == shown.result })
	return slices.ContainsFunc(l.failovers, func(f *failover) bool {
		return f.lossy() && e.answers[first].received.After(f.lagSince) && e.created.Before(f.until) && other.received.After(f.from)
	})
}

// checkTooOld allows TOO_OLD only under an accepted mark, and not in place of a stored result.
func (l *faultLedger) checkTooOld(e *eventHistory) {
	done := e.firstCompletion()
	for i := range e.answers {
		a := &e.answers[i]
		covers := func(m acceptedMark) bool {
			return m.from.Before(a.received) && !e.created.Truncate(time.Microsecond).After(m.horizon)
		}
		switch {
		case !a.tooOld:
		case !slices.ContainsFunc(l.marks, covers):
			l.violate(wrongTooOld, "%s from %s got TOO_OLD at %s, but no accepted mark covers it", e.id, l.clock(e.created), l.clock(a.received))
			return
		case done != nil && a.sent.After(done.received) && !l.mayHaveLost(e, done, a):
			l.violate(wrongTooOld, "%s got TOO_OLD as %s from server %d at %s, but its completion as %s at %s was not lost",
				e.id, a.name, a.server, l.clock(a.received), done.name, l.clock(done.received))
			return
		}
	}
}

// checkRevocations reports the first wrong answer for each key and server.
func (l *faultLedger) checkRevocations() {
	type pair struct {
		key    string
		server int
	}
	refused, reported := map[pair]bool{}, map[pair]bool{}
	for _, p := range l.probes {
		id := pair{p.key, p.server}
		switch {
		case !p.accepted:
			refused[id] = true
		case reported[id]:
		case refused[id]:
			reported[id] = true
			l.violate(revokedKeyAccepted, "server %d accepted key %s at %s, after it had refused it", p.server, p.key, l.clock(p.sent))
		case l.hadTimeToLoad(p):
			reported[id] = true
			l.violate(revokedKeyAccepted, "server %d accepted key %s at %s, which was revoked at %s", p.server, p.key, l.clock(p.sent), l.clock(p.revoked))
		}
	}
}

// hadTimeToLoad reports whether the server could read the revocation throughout the allowed delay.
func (l *faultLedger) hadTimeToLoad(p keyProbe) bool {
	allowed := period{p.sent.Add(-revocationDelay), p.sent}
	blocked := slices.ContainsFunc(l.locks, func(lock heldLock) bool { return lock.blocksRecovery && lock.overlaps(allowed) })
	return p.revoked.Before(allowed.from) && !blocked && !l.cutOff(p.server, allowed)
}
