package consumer

import (
	"context"
	"errors"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

// suspicion is how likely it is that handling a message kills the process. A crash interrupts every
// running handler, so it does not show which event caused it. When those events are redelivered,
// the consumer isolates each one, which means that it runs no other handler at the same time.
type suspicion uint8

const (
	unsuspected   suspicion = iota
	crashedOnce             // the message is claimed as usual, and then its handler runs in isolation
	crashedAgain            // isolation starts before the claim, so that another handler's crash cannot expire this event's lease
	crashedOften            // the message is parked
	crashedParked           // the message also crashed a worker after parking, and is dead-lettered
)

const (
	// How long an isolated handler may block other messages. A single crash is usually not the
	// message's fault, so the first isolation is brief.
	briefIsolation = 5 * time.Second
	fullIsolation  = 30 * time.Second
	// settleTime is the delay before running a handler that is likely to crash, so that the broker
	// can store earlier acknowledgements.
	settleTime    = time.Second
	parkAtCrashes = 3
	// A consumer that uses an inbox tracks crashes only for redelivered messages, but some brokers
	// do not say whether a message is a redelivery. The consumer then assumes that any message soon
	// after startup may be one. It stops assuming so after earlyRuns × Config.Concurrency handler
	// runs or earlyDeliveries deliveries, whichever comes first.
	earlyRuns       = 4
	earlyDeliveries = 10_000
)

var errCrashed = errors.New("attempts at this event keep ending without an outcome; its handler probably kills the worker")

var errStopped = errors.New("the worker stopped before the event had an outcome")

// suspectGrant derives a delivery's suspicion from its first grant.
func suspectGrant(g *warifu.Grant, quarantined bool) suspicion {
	lapsed := g.Takeover == warifu.LeaseLapsed
	switch {
	case quarantined, lapsed && g.Attempt > 2:
		return crashedAgain
	case lapsed:
		return crashedOnce
	}
	return unsuspected
}

// suspectCount derives the suspicion for a consumer that uses an inbox. An inbox has no leases, and
// instead counts an event's attempts that started but have not finished. That count can include
// duplicates that are still running on other workers.
func suspectCount(unfinished int, quarantined, alone bool) suspicion {
	switch {
	case unfinished == 0:
		return unsuspected
	case alone && quarantined && unfinished > parkAtCrashes:
		return crashedParked
	case alone && !quarantined && unfinished >= parkAtCrashes:
		return crashedOften
	}
	return crashedAgain
}

// quarantined reports whether the message was parked or dead-lettered because of crashes.
func (j *job) quarantined() bool {
	return (j.Parked || j.DeadLetters) && j.Message.Header(HeaderReason) == string(ReasonCrashed)
}

func (j *job) prepareIsolation(ctx context.Context) {
	j.log().WarnContext(ctx, "warifu: message runs alone, because earlier attempts ended without an outcome")
	if j.onLastTry() {
		// Let the broker store the original message's ack, or a crash would park the message twice. A run that
		// has lost its lease also gets the time to claim its marker again.
		j.wait(ctx, settleTime, nil)
	}
}

// parkAsSurvivor replaces a suspect whose last run did not crash the stopping worker. An outage may have kept
// the worker from releasing the marker, and the next one would then dead-letter the message. It reports
// whether the broker stored the copy.
func (j *job) parkAsSurvivor(ctx, work context.Context) bool {
	if !j.Parked || !j.quarantined() || !j.renewable || j.survived == 0 || j.suspicion > crashedAgain {
		return false
	}
	if j.schedule.attempt = j.survived; j.schedule.next.IsZero() {
		j.schedule.next = time.Now()
	}
	// Without a period, the next worker ignores the schedule. The copy must then lose its reason instead.
	j.ran = j.ran || j.retryPolicy().period == 0
	return j.tryPark(ctx, work, ReasonHandlerFailed, errStopped) == nil
}

// mayHaveCrashed reports whether an earlier delivery may have crashed a worker. Only then does an
// inbox count the attempt, because counting costs two extra transactions.
func (a *attempt) mayHaveCrashed() bool {
	j := a.job
	if j == nil || j.ran {
		return false
	}
	early := j.handlerRuns.Load() < int64(earlyRuns*j.cfg.Concurrency) && j.stats.received.Load() < earlyDeliveries
	return a.alone || j.Parked || j.Count > 1 || j.Count == 0 && early
}

// needsProtection reports whether the message must wait for the end of an outage although its consumer fails
// open. An unprotected run has no marker, so a suspect could kill one worker after another unnoticed.
func (a *attempt) needsProtection() bool {
	j := a.job
	return j != nil && !j.ran && (j.onLastTry() || j.suspicion == crashedAgain)
}

// admitGrant reports whether the handler may run under g. Otherwise the caller releases g.
func (a *attempt) admitGrant(ctx context.Context, g *warifu.Grant) bool {
	j := a.job
	if a.number = g.Attempt; j == nil || j.ran {
		return true
	}
	if !j.granted {
		j.granted = true
		// g.Takeover describes only the previous attempt. If there were several attempts before
		// this one, an older attempt's lease may have expired, so assume that it did.
		j.lapsed = g.Takeover == warifu.LeaseLapsed || g.Attempt > 2
		j.noCrashSince = j.schedule.attempt > 0 && g.Attempt == j.schedule.attempt+1
		if !j.noCrashSince || j.quarantined() {
			j.suspicion = suspectGrant(g, j.quarantined())
		}
	}
	if j.lapsed && !g.Unprotected {
		g.Takeover = warifu.LeaseLapsed
	}
	j.compareWithDuplicates(true)
	if j.suspicion == crashedOnce {
		waitCtx, cancel := context.WithTimeout(ctx, 2*briefIsolation)
		defer cancel()
		a.leave()
		a.leave = j.isolation.enterAlone(waitCtx, briefIsolation)
		a.declined = ctx.Err() != nil
		return !a.declined
	}
	return a.admit()
}

// confirmCrash marks the message for parking or dead-lettering after its isolated run crashed.
func (a *attempt) confirmCrash() {
	j := a.job
	if j.suspicion = crashedOften; j.onLastTry() {
		j.suspicion = crashedParked
	}
	j.compareWithDuplicates(true)
	a.admit()
}

// admitCount reports whether an inbox handler may run, given the event's unfinished attempts.
func (a *attempt) admitCount(unfinished int) bool {
	a.job.suspicion = suspectCount(unfinished, a.job.onLastTry(), a.alone)
	a.job.compareWithDuplicates(false)
	return a.admit()
}

func (a *attempt) admit() bool {
	if a.job.DeadLetters && a.job.suspicion == crashedOften {
		a.job.suspicion = crashedParked // a dead-letter replay must not park the message, because the regular workers would run it and crash
	}
	s := a.job.suspicion
	a.declined = s > crashedAgain || s == crashedAgain && !a.alone
	return !a.declined
}
