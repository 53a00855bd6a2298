package consumer

import (
	"context"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

// Healthy events look like the cause of a crash while something else keeps killing the worker. A suspect
// therefore waits for one retry period before its last try. It normally waits as a parked copy. If the copy
// has no room for its schedule, the message waits in place, and a verdict keeps the time across restarts.

// deferSuspect parks or holds a message whose isolated run has crashed. It reports whether it parked it.
func (j *job) deferSuspect(ctx, work context.Context, e *warifu.Event, a *attempt) (parked bool) {
	period := j.retryPolicy().period
	j.schedule = schedule{next: time.Now().Add(period), attempt: a.number}
	if settled, fits := j.parkIfFits(ctx, work, ReasonCrashed, a.Err); fits {
		return settled
	}
	j.schedule = schedule{} // a later delivery gets the time from the verdict
	wait := min(period-time.Since(j.heldSince(ctx, e, a.record)), period)
	if wait > 0 {
		j.log().WarnContext(work, "warifu: message waits for its last try, because it is too large to park",
			"wait", wait.Round(time.Second), "fix", "raise the parking destination's size limit")
		j.window.yield(j)
	}
	if j.wait(ctx, wait, nil) {
		j.held, j.suspicion = true, crashedAgain
	}
	return false
}

// heldSince returns when the first delivery of the event began to wait in place.
func (j *job) heldSince(ctx context.Context, e *warifu.Event, record recordFunc) time.Time {
	ctx, cancel := context.WithTimeout(ctx, bookkeepingTimeout)
	defer cancel()
	now := time.Now()
	stored, err := record(ctx, crashEvent(e, verdictHold), verdictBody(now))
	if err != nil {
		j.log().WarnContext(ctx, "warifu: a crash verdict was not shared", "error", err)
	}
	return verdictTime(stored, now)
}

// onLastTry reports whether the message has had its wait, so that a further crash dead-letters it.
func (j *job) onLastTry() bool { return j.held || j.quarantined() }
