package simulation

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/sdk/go/consumer"
)

// This file decides what the end of a worker excuses. A queue worker that shuts down parks each outcome that
// Warifu has not confirmed, so its stop excuses less than a crash.

const (
	// completeBound is how long a completion may take without any fault.
	completeBound = 2 * time.Second
	// faultMemory is how long a past fault may still cost a call, as through a silent connection.
	faultMemory = 3 * time.Minute
	// cancelGrace is how long a stopping loop waits for a handler that it has cancelled.
	cancelGrace = 3 * time.Second
	// copyBound is the longest wait before a try to publish a copy, with some slack.
	copyBound = 7 * time.Second
	// parkDelay is the consumer loop's default.
	parkDelay = time.Minute
)

func (l *ledger) exit(p *process) time.Duration { return cmp.Or(l.exits[p], never) }

func (l *ledger) drainStart(p *process) time.Duration { return cmp.Or(l.drains[p], never) }

// stopped is when a process can no longer be relied on. One that drains cancels its handlers in the
// end, and has little time to complete.
func (l *ledger) stopped(p *process) time.Duration {
	return min(l.exit(p), l.drainStart(p)+recoveryBound)
}

// couldComplete reports whether the worker had time to store a run's completion before the given time.
func (l *ledger) couldComplete(r *run, before time.Duration) bool {
	left := span{r.to, min(before, l.stopped(r.process))}
	undisturbed := !r.history.large && !l.disturbed(r.process.host, span{r.from - faultMemory, r.to + completeBound})
	return l.hasCalmPeriod(recoveryBound, r.process.host, left) || undisturbed && left.to-left.from >= completeBound
}

// endedByStop reports whether the end of its worker cost the run its completion by the given time.
func (l *ledger) endedByStop(r *run, at time.Duration) bool {
	stopped := l.stopped(r.process)
	if r.history.service.entry == viaQueue {
		stopped = min(l.exit(r.process), l.drainStart(r.process)+drainTimeout)
	}
	return stopped <= at && (r.outcome != interrupted || stopped <= r.to)
}

// judgeStops checks that a worker which shuts down parks what the store lacks, even if nothing then repeats.
func (l *ledger) judgeStops(v *verdict, grants []*grant) {
	for i, g := range grants {
		if g.run == nil {
			continue
		}
		exit := l.exit(g.run.process)
		superseded := i+1 < len(grants) && grants[i+1].at <= exit
		if superseded || min(g.reportedAt, g.closedAt) <= exit || !l.mustHandOver(g.run, exit) {
			continue
		}
		if cause, n := l.explainHandover(g.run, exit); n == needless {
			v.add(reported, g.run.history, fmt.Sprintf("%s (token %d)", cause, g.fence))
		}
	}
}

// mustHandOver reports whether the run's worker had shut down by the given time, and had to park the outcome if
// Warifu lacked it. A dead letter is never parked. A failure is not worth the place of an ordered message.
func (l *ledger) mustHandOver(r *run, at time.Duration) bool {
	h, p, from := r.history, r.process, r.source().queue
	drain := span{l.drainStart(p), l.exit(p)}
	// The delivery has gone on without such a run, so the worker may have no message left to park.
	abandoned := r.to >= min(drain.to, drain.from+drainTimeout+cancelGrace, r.lastCall()+cmp.Or(h.service.handlerTimeout, never)+cancelGrace)
	switch {
	case !l.graceful[p], drain.to > at, slices.ContainsFunc(l.pauses[p.host], drain.overlaps):
		return false
	case r.unprotected, abandoned:
		return false
	case l.expiredByClockStep(r, drain.to):
		return false
	case r.outcome == succeeded:
		return from == source || from == parking
	case slices.ContainsFunc(h.deadLetters, func(d deadLetter) bool { return r.to <= d.at && d.at <= drain.to }):
		return false
	case h.count(func(again *run) bool {
		return again.unprotected && again.outcome == succeeded && again.process == p && again.from >= r.to
	}) > 0:
		return false // the message is acknowledged, and the journal has the outcome
	}
	return from == source && h.key == "" || from == parking
}

// expiredByClockStep reports whether a clock step has removed the run's record by the given time. The server then refuses
// the outcome for good. The event is too old afterwards, or gets a new record.
func (l *ledger) expiredByClockStep(r *run, at time.Duration) bool {
	h := r.history
	tooOld := func(d deadLetter) bool { return d.reason == consumer.ReasonTooOld && d.at >= r.from }
	next := slices.IndexFunc(h.records, func(s recordState) bool { return s.fence > r.fence })
	gone := next < 0 && slices.ContainsFunc(h.deadLetters, tooOld) || next >= 0 && h.records[next].first
	return gone && slices.ContainsFunc(l.clockSteps, span{r.granted(), at}.overlaps)
}

// explainHandover decides why the store lacked a run's outcome at the given time, although its worker had to park it.
func (l *ledger) explainHandover(r *run, at time.Duration) (string, intervention) {
	h := r.history
	o := cmp.Or(h.handovers[r.attempt], &handover{parked: never})
	switch {
	case o.parked != never:
	case o.tooLarge:
		return "a stopping worker's outcome did not fit in a copy", justified
	case o.tried >= l.exit(r.process)-copyBound:
		return "a stopping worker reached neither Warifu nor its broker", justified
	default:
		return "the worker shut down, and did not park the outcome", needless
	}
	bound := recoveryBound
	if r.outcome != succeeded { // a copy that waits for a retry is not due at once
		bound += parkDelay
	}
	read := false
	for _, d := range h.deliveries {
		if d.carries != r.attempt || d.at >= at {
			continue
		}
		read = true
		if l.hasCalmPeriod(bound, d.process.host, span{d.at, min(at, l.stopped(d.process), h.nextDelivery(d))}) {
			return "a worker had the parked outcome, and time to record it", needless
		}
		if r.outcome == succeeded && h.count(func(again *run) bool { return again.process == d.process && again.from > d.at && again.granted() == at }) > 0 {
			return "the worker that ran the event again had the parked completion", needless
		}
	}
	if !read && r.outcome == succeeded && h.count(func(again *run) bool { return again.granted() == at && at > o.parked+completeBound }) > 0 {
		return "no worker read the parked completion before the event ran again", needless
	}
	return "the worker that had the parked outcome could not record it in time", notYet
}

// nextDelivery returns when another delivery took over the outcome that d carries.
func (h *history) nextDelivery(d *delivery) time.Duration {
	if i := slices.IndexFunc(h.deliveries, func(next *delivery) bool { return next.at > d.at && next.carries == d.carries }); i >= 0 {
		return h.deliveries[i].at
	}
	return never
}

// judgeLoss allows an event without an effect or a dead letter only if the broker dropped its message at the
// delivery limit, and the workers of both last deliveries were killed before they could park it.
func (l *ledger) judgeLoss(v *verdict, h *history) {
	killed := func(d *delivery) bool {
		exit := l.exit(d.process)
		return exit != never && !l.graceful[d.process] && (exit < d.at+copyBound || d.copyError)
	}
	if slices.ContainsFunc(h.deliveries, func(d *delivery) bool { return d.discarded && killed(d) && killed(d.previous) }) {
		v.counts[personPrefix+"workers were killed on both of the message's last deliveries"]++
		return
	}
	v.add(noLoss, h, "the event left the broker without an effect or a dead letter")
}
