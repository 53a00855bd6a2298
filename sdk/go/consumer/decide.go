package consumer

import (
	"errors"
	"strings"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/validate"
)

// Reason is why a message was parked or dead-lettered: the value of [HeaderReason].
type Reason string

// The reasons.
const (
	ReasonNoID          Reason = "NO_ID"          // the message has no usable event ID
	ReasonInvalid       Reason = "INVALID"        // its content or event time is unusable
	ReasonMismatch      Reason = "MISMATCH"       // its ID was used for different content
	ReasonTooOld        Reason = "TOO_OLD"        // it is older than the retention
	ReasonHandlerFailed Reason = "HANDLER_FAILED" // MaxAttempts failures, or a Permanent error
	ReasonInDoubt       Reason = "IN_DOUBT"       // parked until an operator resolves the event
	ReasonCrashed       Reason = "CRASHED"        // its handler keeps killing the worker
	ReasonDeliveryLimit Reason = "DELIVERY_LIMIT" // parked because the broker was about to drop it after too many deliveries
	ReasonRestored      Reason = "RESTORED"       // parked until an operator settles a restore mark
)

type action uint8

const (
	actionAck action = iota
	actionDeadLetter
	actionPark
	actionRetry   // after a handler failure
	actionWait    // another attempt holds the lease
	actionPause   // back off: Warifu or the inbox database gave no decision
	actionStop    // stop the consumer: every message would fail in the same way
	actionIsolate // try again while no other handler runs
	actionDefer   // wait for an operator to settle a restore mark, while later events continue
)

// decide chooses what to do with a message after an attempt. lastAttempt means that a failed
// handler gets no further retry.
func decide(e *warifu.Event, a *Attempt, lastAttempt bool, now time.Time) (action, Reason) {
	switch {
	case a.Result.Accepted:
		return actionAck, ""
	case errors.Is(a.Err, errIdentityLost):
		return actionDeadLetter, ReasonNoID
	case a.Failed: // precedes the cases below, because a handler's own error can wrap a Warifu error about another event
		if isPermanent(a.Err) || lastAttempt {
			return actionDeadLetter, ReasonHandlerFailed
		}
		return actionRetry, ""
	case errors.Is(a.Err, warifu.ErrClosed):
		return actionStop, ""
	case a.Result.Applied: // the handler ran, but its completion was not confirmed; claiming again shows the outcome
		return actionPause, ""
	case errors.Is(a.Err, warifu.ErrInProgress):
		return actionWait, ""
	case errors.Is(a.Err, warifu.ErrInDoubt):
		return actionPark, ReasonInDoubt
	case !e.Time.IsZero() && isRestored(a.Err): // without event times, the mark stops later events too
		return actionDefer, ReasonRestored
	case errors.Is(a.Err, warifu.ErrMismatch):
		return actionDeadLetter, ReasonMismatch
	case errors.Is(a.Err, warifu.ErrTooOld):
		return actionDeadLetter, ReasonTooOld
	case errors.Is(a.Err, warifu.ErrInvalid):
		// The event ID was validated earlier, so the message is at fault only if its event time is
		// invalid. Any other invalid field points to the configuration, and would fail every
		// message.
		if call, ok := errors.AsType[*warifu.Error](a.Err); e.Time.IsZero() || ok && !strings.HasSuffix(call.Field, "event_time") {
			return actionStop, ""
		}
		if e.Time.After(time.Unix(0, 0)) && e.Time.Sub(now) <= validate.EventTimeSkewMax { // the server's clock is behind, and will get there
			return actionPause, ""
		}
		return actionDeadLetter, ReasonInvalid
	}
	return actionPause, ""
}

func isRestored(err error) bool {
	call, ok := errors.AsType[*warifu.Error](err)
	return ok && call.Reason == string(ReasonRestored)
}

// decideSuspect returns the action for a message that was not run because it may crash the worker.
func decideSuspect(s suspicion) (action, Reason) {
	switch s {
	case crashedParked:
		return actionDeadLetter, ReasonCrashed
	case crashedOften:
		return actionPark, ReasonCrashed
	case unsuspected, crashedOnce, crashedAgain:
	}
	return actionIsolate, ""
}

// Backoff bounds for actionWait, actionPause and actionRetry.
const (
	pollDelayMin  = 20 * time.Millisecond
	pollDelayMax  = 2 * time.Second
	pauseDelayMin = 250 * time.Millisecond
	pauseDelayMax = 5 * time.Second
	retryDelayMax = time.Minute
)

// retryAfter is the delay that the server asked for.
func retryAfter(err error) time.Duration {
	if call, ok := errors.AsType[*warifu.Error](err); ok {
		return min(call.RetryAfter, retryDelayMax)
	}
	return 0
}
