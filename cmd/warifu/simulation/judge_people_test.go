package simulation

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/warifu/warifu/sdk/go/consumer"
)

// This file checks guarantee I12 against the ledger of a simulation: once faults end, a person is needed
// only if no running process knows whether the effect happened, or if the message itself is bad. A dead
// letter needs a person. So does a claim in doubt, whose lease expired under a policy that forbids takeovers.

const (
	// abandonBound is how long a client may take after an outage to release a grant that it never used.
	abandonBound = 30 * time.Second
	// personPrefix starts the counts of events that needed a person.
	personPrefix = "person: "
)

// intervention classifies an event's need for a person.
type intervention int

const (
	notYet    intervention = iota // a running process knows the outcome, and a fault keeps it from reporting
	justified                     // I12 allows it
	needless                      // a violation
)

// judgePeople counts each event once, under the first cause.
func (l *ledger) judgePeople(v *verdict, h *history) {
	counted := false
	judge := func(cause string, n intervention) {
		if n == needless {
			v.add(unattended, h, cause)
		}
		if n != notYet && !counted {
			counted = true
			v.counts[personPrefix+cause]++
		}
	}
	if h.replayed {
		judge("the message has no ID where its worker was told to look", justified)
	}
	for _, d := range h.doubts {
		judge(l.explainDoubt(h, d))
	}
	for _, d := range h.deadLetters {
		judge(l.explainDeadLetter(h, d))
	}
}

// people lists the events that needed a person, by cause.
func (c counts) people() string {
	var causes strings.Builder
	total := 0
	for _, name := range slices.Sorted(maps.Keys(c)) {
		if cause, ok := strings.CutPrefix(name, personPrefix); ok {
			total += c[name]
			fmt.Fprintf(&causes, "\n%6d %s", c[name], cause)
		}
	}
	return fmt.Sprintf("%d of %d events needed a person%s", total, c["events"], &causes)
}

// explainDoubt determines what the holder of the grant in doubt knew, and whether it had time to report it.
func (l *ledger) explainDoubt(h *history, d doubt) (string, intervention) {
	i := slices.IndexFunc(h.records, func(s recordState) bool { return s.fence == d.fence })
	if i < 0 {
		return "no grant was traced for a claim in doubt", needless
	}
	grant := &h.records[i]
	if len(h.steps) > 0 {
		if cause := l.explainStepDoubt(h, grant, d); cause != "" {
			return cause, justified
		}
	} else if r := h.runOf(grant); r != nil && r.to < min(l.exit(grant.holder), d.at) && r.outcomeUnknown() {
		return "a handler ended with an unknown outcome", justified
	}
	cause, n := l.explainSilence(h, grant, d.at)
	if n == needless {
		cause = "in doubt, although " + cause
	}
	return cause, n
}

// explainSilence decides why the store did not know by the given time how a grant had ended.
func (l *ledger) explainSilence(h *history, grant *recordState, at time.Duration) (string, intervention) {
	knownSince, bound, what := grant.at, abandonBound, "that its handler never started"
	r := h.runOf(grant)
	if r != nil {
		knownSince, bound, what = r.to, recoveryBound, "its handler's outcome"
	}
	knownSince = max(knownSince, l.awaitedCall(grant, r))
	unused := r == nil || r.to < at && !r.effect
	switch {
	case h.style.ownID && unused && l.disturbed(grant.holder.host, span{knownSince - abandonBound, knownSince + abandonBound}):
		return "a fault hid a grant or lost a release, and the caller had supplied the attempt ID", justified
	case l.hasCalmPeriod(bound, grant.holder.host, span{knownSince, min(at, l.stopped(grant.holder))}):
		return "a running worker knew " + what, needless
	case r != nil && l.onlyDowntime(r, at):
		return "only Warifu's downtime kept the run from being completed", needless
	case r != nil && l.mustHandOver(r, at):
		return l.explainHandover(r, at)
	case l.exit(grant.holder) <= at:
		return "a worker died while it held a grant", justified
	}
	return "", notYet
}

// runOf finds the run of a grant. If the response was lost, the worker may have run unprotected.
func (h *history) runOf(grant *recordState) *run {
	for _, r := range h.runs {
		if r.fence == grant.fence || r.unprotected && r.process == grant.holder && (r.attempt == grant.attempt || r.attempt == "" && r.to >= grant.at) {
			return r
		}
	}
	return nil
}

// outcomeUnknown reports whether the handler's result leaves its effect open. The proxy learns
// nothing from a request that it has cancelled.
func (r *run) outcomeUnknown() bool {
	return r.mayHaveActed() && r.outcome != succeeded || r.history.service.entry == viaProxy && r.cancelled
}

func (l *ledger) explainDeadLetter(h *history, d deadLetter) (string, intervention) {
	// A copy of a large message has no space for its reason header.
	is := func(r consumer.Reason) bool { return d.reason == r || d.reason == "" && h.large }
	failures, failing := h.failuresBefore(d.at)
	unknown := h.count(func(r *run) bool {
		return r.from <= d.at && (r.outcome == failed && r.mayHaveActed() || r.countsAsTimeout())
	})
	crashed := is(consumer.ReasonCrashed) && h.crashedOut(d.at)
	switch {
	case crashed && h.failure == killsAfterEffect:
		return "the message kills its worker", justified
	case crashed:
		return "four grants in a row ended without a chance to report", justified
	case is(consumer.ReasonHandlerFailed) && failures > 0 && d.inReplay:
		return "a replay reported a failure to the person who ran it", justified
	case is(consumer.ReasonHandlerFailed) && failures >= maxAttempts && failing >= h.service.retryPeriod-time.Second:
		return "the message failed for the whole retry period", justified
	case is(consumer.ReasonHandlerFailed) && unknown >= maxAttempts && l.clockStepNear(span{d.at - failing, d.at}):
		return "a step of the store's clock brought the last attempt forward", justified
	case is(consumer.ReasonTooOld) && d.age >= h.service.retention()-clockTolerance:
		return "the message is older than the retention", justified
	case is(consumer.ReasonTooOld) && l.predatesMark(h, d.at):
		return "the message is older than a restore mark", justified
	case is(consumer.ReasonTooOld) && l.believedWrongClock(span{h.sentAt[0], d.at}):
		return "the store's clock was wrong", justified
	case is(consumer.ReasonNoID) && h.service.brokerIDs && h.reachedLimit(d.at):
		return "the copy of a last delivery lost the ID that the broker had assigned", justified
	case h.large && h.neededHeaders(d.at):
		return "the message is too large to copy", justified
	}
	return fmt.Sprintf("dead-lettered as %q at %s, after %d failures", d.reason, d.at.Round(time.Millisecond), failures), needless
}

// failuresBefore counts the runs that failed or timed out, and returns the time from the first to the latest.
// A run that leaves a step open does not count.
func (h *history) failuresBefore(at time.Duration) (n int, during time.Duration) {
	failures := span{never, 0}
	for _, r := range h.runs {
		if (r.outcome == failed || r.countsAsTimeout()) && r.from <= at && !r.leftStepOpen() {
			n++
			failures = span{min(failures.from, r.from), max(failures.to, min(r.to, at))}
		}
	}
	return n, failures.to - failures.from
}

// neededHeaders reports whether the message had to be parked, and could not do without the loop's headers. They
// mark the copy of a last delivery as unread, and they keep an ID that the broker has assigned.
func (h *history) neededHeaders(at time.Duration) bool {
	return h.reachedLimit(at) || h.service.brokerIDs && slices.ContainsFunc(h.records, func(s recordState) bool { return s.hold && s.at <= at })
}

// reachedLimit reports whether one of the event's messages has had its last delivery by the given time.
func (h *history) reachedLimit(at time.Duration) bool {
	return slices.ContainsFunc(h.deliveries, func(d *delivery) bool { return d.count == h.service.deliveryLimit && d.at <= at })
}
