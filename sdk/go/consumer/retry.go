package consumer

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/warifu/warifu/internal/backoff"
	warifu "github.com/warifu/warifu/sdk/go"
)

// A job processes one fetched message, and this file holds its retry loop. When the handler fails
// for several events in a row, a circuit breaker (j.circuit) assumes an outage, and the failures do
// not count towards MaxAttempts. When claims fail, the consumer pauses fetching.

const (
	// yieldAfterPolls is how many times a job repeats an IN_PROGRESS claim before it stops counting
	// towards Config.Concurrency, so that another message can run while it waits. The repeats take
	// about a second, by which time the attempt that holds the lease has usually finished.
	yieldAfterPolls = 6
	// yieldAfterPauses is how many times a job's claim must fail before the consumer may conclude
	// that the problem is this event, not an outage.
	yieldAfterPauses = 3
)

// retries is a job's state between attempts.
type retries struct {
	failures int   // handler failures
	waits    int   // repeated claims since the last handler failure
	accepted int64 // the consumer's count of accepted events when this job paused fetching
	blamed   bool  // this event's claims fail although others succeed
	deferred bool  // it has waited for a restore mark
	// The worker knows more about the event than the server.
	unrecorded, interrupted bool
}

// handle runs attempts until the event has an outcome or the message is parked or dead-lettered. It
// reports whether to acknowledge the message. Canceling ctx ends the retries, and canceling work
// interrupts a running handler.
func (j *job) handle(ctx, work context.Context) (settled bool) {
	var r retries
	switch settled = j.deferRun(ctx, work) || j.runAttempts(ctx, work, &r); {
	case settled:
	case ctx.Err() != nil && (r.unrecorded || r.interrupted):
		j.reportUnfinished(work, r.unrecorded)
	case j.revoked() && j.retryPolicy().period > 0 && !j.schedule.next.IsZero():
		j.interrupted.put(j.eventName(), j.schedule, interruptedMax)
	}
	return settled
}

func (j *job) runAttempts(ctx, work context.Context, r *retries) bool {
	e := warifu.Event{Consumer: j.cfg.Name, ID: j.identity.ID, Digests: j.identity.Digests, Time: j.identity.Time}
	j.reuse = reuseOf(&j.identity)
	alone := j.DeadLetters && j.quarantined()
	j.history.wasAtFault = j.schedule.atFault || j.schedule.failures > 0 && j.circuit.workedSince(j.schedule.since)
	if j.Parked {
		j.history.start = j.circuit.now() // ignore how other events fared while this message was parked
	}
	for start := j.history.start; ; start = j.circuit.now() {
		if !r.unrecorded && j.superseded() {
			return true
		}
		a := j.attempt(ctx, work, &e, alone)
		if a == nil {
			return false
		}
		if j.requalify(work, a, &e) {
			continue
		}
		alone = a.declined || a.unmarked
		r.unrecorded, r.interrupted = r.unrecorded && !a.Failed || a.Result.Applied, a.outcomeUnknown && work.Err() != nil
		counts := j.record(ctx, a, start, r)
		now := time.Now()
		next, reason := decide(&e, &a.Attempt, counts && j.schedule.exhausted(j.retryPolicy(), now), now)
		if a.declined {
			next, reason = decideSuspect(j.suspicion)
		}
		if next != actionPause {
			j.setPaused(nil)
		}
		switch next {
		case actionAck:
			j.result = &a.Result.Stored
			return true
		case actionDeadLetter:
			// If shutdown canceled the handler, let the broker redeliver the message instead.
			return work.Err() == nil && j.deadLetter(ctx, work, reason, a.Err)
		case actionPark:
			if reason != ReasonCrashed || j.retryPolicy().period == 0 {
				j.schedule = schedule{} // an operator's retry starts a new period
				return j.park(ctx, work, reason, a.Err)
			}
			if j.deferSuspect(ctx, work, &e, a) {
				return true
			}
		case actionStop:
			return j.stopLoop(ctx, ConfigError("%w", a.Err))
		case actionRetry:
			if j.backOff(ctx, work, a.Err, counts, r) {
				return true
			}
		case actionWait:
			j.poll(ctx, r)
		case actionPause:
			j.pause(ctx, &a.Attempt, r)
		case actionDefer:
			if j.awaitSettlement(ctx, work, a.Err, r) {
				return true
			}
		case actionIsolate:
			j.prepareIsolation(ctx)
		}
	}
}

// record updates the counters and the circuit breaker. It reports whether the attempt is a failure
// that counts towards MaxAttempts.
func (j *job) record(ctx context.Context, a *attempt, start int64, r *retries) (counts bool) {
	j.stats.count(&a.Attempt)
	if a.Result.Accepted {
		j.accepted.Add(1)
	}
	if a.Failed && a.lookupErr == nil || a.Result.Applied {
		j.ran = true
		j.handlerRuns.Add(1)
		if j.suspicion != unsuspected {
			j.suspects.byID.take(j.identity.ID)
		}
	}
	if a.Result.Applied {
		j.applied = &a.Result.Stored
		j.circuit.succeeded(start, a.startedAt)
	}
	if !a.Failed || isPermanent(a.Err) {
		return false
	}
	if r.failures == 0 {
		j.history.start = start
	}
	r.failures, r.waits = r.failures+1, 0
	counts = j.circuit.failed(&j.history, cmp.Or(j.identity.ID, j.anonymous), a.Err, a.outcomeUnknown)
	if counts && j.cfg.MaxAttempts == 1 && j.cfg.MaxPause >= 0 {
		// With MaxAttempts at 1, this failure would dead-letter the message, even if it is only the
		// first failure of an outage. Wait briefly. If other events fail meanwhile and open the
		// circuit breaker, this failure does not count.
		j.wait(ctx, min(j.cfg.RetryDelay/2, pauseDelayMax), nil)
		counts = j.circuit.state().resumed == nil
	}
	policy := j.retryPolicy()
	// A bad message must not use other events' outages to run more often than MaxAttempts.
	switch counts = counts || policy.period > 0 && j.history.atFault && a.costly() && !isUnavailable(a.Err); {
	case counts:
		j.schedule = j.schedule.failed(policy, a.costly(), a.startedAt, time.Now(), rand.Float64())
		j.beginMarkers(a.record)
		j.recordMarker(ctx)
	case !j.history.atFault:
		j.schedule, j.markers = schedule{}, markers{} // the earlier failures were probably the start of this outage
	}
	j.schedule.attempt, j.schedule.atFault = a.number, j.history.atFault
	return counts
}

// backOff waits after a handler failure. It may park the message instead, if the wait is long or too
// many messages are waiting during an outage. It reports whether it did.
func (j *job) backOff(ctx, work context.Context, cause error, counts bool, r *retries) (parked bool) {
	j.log().WarnContext(work, "warifu: handler failed", "attempt", max(r.failures, j.schedule.failures), "counted", counts, "error", cause)
	if counts && j.retryPolicy().period > 0 {
		return work.Err() == nil && j.awaitSchedule(ctx, work, ReasonHandlerFailed, cause)
	}
	overflow := j.window.yield(j)
	movable := j.OrderKey == "" && !j.Parked && !j.DeadLetters
	if overflow && movable && !counts && j.tryPark(ctx, work, ReasonHandlerFailed, cause) == nil {
		return true
	}
	delay := time.Until(j.schedule.next)
	if !counts {
		delay = backoff.EqualJitter(j.cfg.RetryDelay, max(j.cfg.RetryDelay, retryDelayMax), r.failures-1, rand.Float64())
	}
	j.awaitProbe(ctx, delay)
	return false
}

// poll backs off while another attempt holds the lease.
func (j *job) poll(ctx context.Context, r *retries) {
	if r.waits >= yieldAfterPolls {
		j.window.yield(j)
	}
	j.wait(ctx, backoff.EqualJitter(pollDelayMin, pollDelayMax, r.waits, rand.Float64()), nil)
	r.waits++
}

// pause waits after a failed claim, or for an unavailable function. At first it assumes an outage and
// stops fetching. If this job keeps failing while other events are accepted, it blames this event and
// resumes fetching.
func (j *job) pause(ctx context.Context, a *Attempt, r *retries) {
	serverDelay := retryAfter(a.Err)
	switch {
	case r.blamed:
	case !j.paused:
		r.accepted, r.waits = j.accepted.Load(), 0
		j.setPaused(a)
	case r.waits < yieldAfterPauses || serverDelay > 0:
	case j.accepted.Load() > r.accepted:
		r.blamed = true
		j.setPaused(nil)
		j.window.yield(j)
		if isUnavailable(a.Err) {
			j.log().WarnContext(ctx, "warifu: a configured function is unavailable for one message", "error", a.Err)
		} else {
			j.log().WarnContext(ctx, "warifu: claims fail for one event", "error", a.Err)
		}
	case !errors.Is(a.Err, warifu.ErrUnavailable):
		j.window.allowProbe()
	}
	j.wait(ctx, max(serverDelay, backoff.EqualJitter(pauseDelayMin, pauseDelayMax, r.waits, rand.Float64())), nil)
	r.waits++
}

// setPaused pauses fetching because of a failed attempt. A nil cause lifts this job's pause.
func (j *job) setPaused(cause *Attempt) {
	switch {
	case j.paused == (cause != nil):
	case cause == nil:
		j.window.addPaused(-1)
	case j.window.addPaused(1) > 1:
	case isUnavailable(cause.Err):
		j.log().Warn("warifu: fetching paused until a configured function is available", "error", cause.Err)
	default:
		j.log().Warn("warifu: fetching paused until claims succeed", "error", cause.Err)
	}
	j.paused = cause != nil
}
