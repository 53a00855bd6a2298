package simulation

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/sdk/go/consumer"
)

const (
	// promptBound is how long bad messages may delay a healthy event.
	promptBound  = 30 * time.Second
	silenceBound = time.Minute
	// killsPerMessage is the documented four crashes, and two for a lost release or copy.
	killsPerMessage = 6
	// The loop's defaults.
	maxAttempts  = 5
	outageEvents = 3
)

// judgeIsolation checks that a bad message harms only itself, and that no stall is silent.
func judgeIsolation(v *verdict, h *history) {
	if h.prompt && len(h.runs) > 0 && h.runs[0].from-h.sentAt[0] > promptBound {
		v.add(isolation, h, "bad messages delayed a healthy event")
	}
	kills := h.count(func(r *run) bool { return h.failure == killsAfterEffect && r.effect && !r.unprotected })
	if kills > killsPerMessage*len(h.sentAt)+len(h.retried) {
		v.add(isolation, h, fmt.Sprintf("the event killed %d processes", kills))
	}
	if h.service.entry == viaQueue && !h.logged && h.count(func(r *run) bool { return r.to != never && r.to-r.from > silenceBound }) > 0 {
		v.add(noSilence, h, "no log line names an event whose handler stalled")
	}
}

// explainDeadLetter returns the documented cause of a dead letter, or "".
func (l *ledger) explainDeadLetter(h *history, d deadLetter) string {
	// A copy of a large message has no room for its reason.
	is := func(r consumer.Reason) bool { return d.reason == r || d.reason == "" && h.large }
	switch {
	case is(consumer.ReasonHandlerFailed) && h.failures == always:
		return "poison"
	case is(consumer.ReasonHandlerFailed) && l.lookedLikePoison(h, d):
		return "too few failures to show an outage"
	case is(consumer.ReasonCrashed) && h.count(func(r *run) bool { return r.outcome == interrupted || r.to >= cmp.Or(l.exits[r.process], never) }) > 1:
		return "repeated crashes"
	case is(consumer.ReasonTooOld) && (d.age >= h.service.window || l.believedWrongClock(span{h.sentAt[0], d.at})):
		return "too old"
	case h.large && h.service.brokerIDs:
		return "no room to park a broker-assigned ID"
	}
	return ""
}

// lookedLikePoison reports whether a handler failed for so few events that its worker could
// not tell an outage from poison messages. A pause for so few ends after some minutes.
func (l *ledger) lookedLikePoison(h *history, d deadLetter) bool {
	failedThere := func(r *run) bool { return r.process == d.process && r.outcome == failed && r.to <= d.at }
	if h.service.saysUnavailable || h.count(failedThere) < maxAttempts {
		return false
	}
	var lastSuccess, lastFailure time.Duration
	for _, r := range h.runs {
		if failedThere(r) {
			lastFailure = r.to
		}
	}
	for _, other := range l.histories {
		for _, r := range other.runs {
			if r.process == d.process && r.outcome == succeeded && r.to < lastFailure {
				lastSuccess = max(lastSuccess, r.to)
			}
		}
	}
	var failures []time.Duration
	for _, other := range l.histories {
		if i := slices.IndexFunc(other.runs, failedThere); i >= 0 && other.runs[i].from > lastSuccess && other.runs[i].to < lastFailure-time.Second {
			failures = append(failures, other.runs[i].to)
		}
	}
	return len(failures) < outageEvents || d.at-slices.Min(failures) >= outageEvents*time.Minute
}

func (h *history) count(match func(*run) bool) (n int) {
	for _, r := range h.runs {
		if match(r) {
			n++
		}
	}
	return n
}
