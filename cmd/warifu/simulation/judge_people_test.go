package simulation

import (
	"cmp"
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
	grant := h.records[i]
	exit := cmp.Or(l.exits[grant.holder], never)
	stopped := l.stopped(grant.holder)
	knownSince, bound, what := grant.at, abandonBound, "that its handler never started"
	r := h.runOf(&grant)
	if r != nil {
		if r.to < min(exit, d.at) && r.outcomeUnknown() {
			return "a handler ended with an unknown outcome", justified
		}
		knownSince, bound, what = r.to, recoveryBound, "its handler's outcome"
	}
	unused := r == nil || r.to < d.at && !r.effect
	switch {
	case h.style.ownID && unused && l.disturbed(grant.holder.host, span{knownSince - abandonBound, knownSince + abandonBound}):
		return "a fault hid a grant or lost a release, and the caller had supplied the attempt ID", justified
	case l.hasCalmPeriod(bound, grant.holder.host, span{knownSince, min(d.at, stopped)}):
		return "in doubt, although a running worker knew " + what, needless
	case r != nil && l.onlyDowntime(r, d.at):
		return "in doubt only because of Warifu's downtime", needless
	case exit <= d.at:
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
	return r.effect && r.outcome != succeeded || r.history.service.entry == viaProxy && r.cancelled
}

func (l *ledger) explainDeadLetter(h *history, d deadLetter) (string, intervention) {
	// A copy of a large message has no space for its reason header.
	is := func(r consumer.Reason) bool { return d.reason == r || d.reason == "" && h.large }
	failing := h.failingFor(d.at) >= h.service.retryPeriod-time.Second
	switch {
	case is(consumer.ReasonCrashed) && h.failure == killsAfterEffect:
		return "the message kills its worker", justified
	case d.inReplay && is(consumer.ReasonHandlerFailed):
		return "a replay reported a failure to the person who ran it", justified
	case failing && (is(consumer.ReasonHandlerFailed) || is(consumer.ReasonCrashed)):
		return "the message failed for the whole retry period", justified
	case is(consumer.ReasonTooOld) && d.age >= h.service.retention()-clockTolerance:
		return "the message is older than the retention", justified
	case is(consumer.ReasonTooOld) && l.believedWrongClock(span{h.sentAt[0], d.at}):
		return "the store's clock was wrong", justified
	case h.large && h.service.brokerIDs && h.mustBeParked(d.at):
		return "the message is too large to copy", justified
	case h.failures == alwaysFails:
		return "a bad message was dead-lettered before its retry period ended", needless
	}
	return "a healthy event was dead-lettered as " + string(d.reason), needless
}

// failingFor returns the time from the first run that did not succeed to the latest one.
func (h *history) failingFor(at time.Duration) time.Duration {
	failures := span{never, 0}
	for _, r := range h.runs {
		if r.outcome != succeeded && r.from <= at {
			failures = span{min(failures.from, r.from), max(failures.to, min(r.to, at))}
		}
	}
	return failures.to - failures.from
}

// mustBeParked reports whether the message had to be copied to another queue to wait for its retry.
func (h *history) mustBeParked(at time.Duration) bool {
	return h.deliveries >= h.service.deliveryLimit || slices.ContainsFunc(h.records, func(s recordState) bool { return s.hold && s.at <= at })
}
