package consumer

import (
	"cmp"
	"context"
	"errors"
	"time"
)

// awaitSchedule waits for the next run, or parks the message until then. It reports whether it did
// park it. A message that later ones must follow waits in place.
func (j *job) awaitSchedule(ctx, work context.Context, reason Reason, cause error) (parked bool) {
	if time.Until(j.schedule.next) > holdDelayMax && (j.mayPark() || reason == ReasonCrashed && j.renewable && !j.unparkable) {
		if settled, fits := j.parkIfFits(ctx, work, reason, cause); fits {
			return settled
		}
	}
	j.window.yield(j)
	j.awaitNextRun(ctx)
	return false
}

// awaitSettlement is awaitSchedule for an event that a restore mark affects.
func (j *job) awaitSettlement(ctx, work context.Context, cause error, r *retries) (parked bool) {
	if j.mayPark() {
		if settled, fits := j.parkIfFits(ctx, work, ReasonRestored, cause); fits {
			return settled
		}
	}
	if !r.deferred {
		r.deferred = true
		j.log().WarnContext(work, "warifu: message waits until the restore mark is settled", "error", cause)
	}
	j.window.yield(j)
	j.wait(ctx, max(retryAfter(cause), pauseDelayMax), nil)
	return false
}

// mayPark reports whether the message may wait in the parking destination.
func (j *job) mayPark() bool {
	ordered := j.OrderKey != "" || j.cfg.Concurrency == 1 && !j.Parked
	return j.renewable && !j.unparkable && !ordered
}

func (j *job) parkIfFits(ctx, work context.Context, reason Reason, cause error) (parked, fits bool) {
	err := j.tryPark(ctx, work, reason, cause)
	j.unparkable = errors.Is(err, ErrTooLarge)
	return err == nil, !j.unparkable
}

// deferRun is awaitSchedule for a message that has arrived before its next run. A parked copy does
// that every ParkDelay, so that it does not hold up the copies behind it.
func (j *job) deferRun(ctx, work context.Context) (parked bool) {
	if j.schedule.next.IsZero() || time.Until(j.schedule.next) <= 0 {
		return false
	}
	reason := ReasonHandlerFailed
	if j.quarantined() {
		reason = ReasonCrashed
	}
	return j.awaitSchedule(ctx, work, reason, errors.New(cmp.Or(j.Message.Header(HeaderError), "an earlier run failed")))
}

// restoreSchedule continues the retries of an earlier delivery.
func (j *job) restoreSchedule() {
	period := j.retryPolicy().period
	if period == 0 || !j.schedule.next.IsZero() {
		return
	}
	var interrupted bool
	if j.schedule, interrupted = j.interrupted.take(j.eventName()); !interrupted && j.Parked {
		j.schedule = decodeSchedule(j.parkedHeader(), time.Now(), period)
	}
}
