package inbox

import (
	"errors"

	"github.com/warifu/warifu/sdk/go"
)

// handlerError wraps an error that the handler returned. The handler may itself have claimed
// another event, so a wrapped error such as ErrInDoubt must not be read as a decision about the
// event being handled.
type handlerError struct {
	cause     error
	retryable bool // the result of IsRetryable
}

func (e *handlerError) Error() string { return e.cause.Error() }
func (e *handlerError) Unwrap() error { return e.cause }

// Disposition returns what to do with a message, given the result and error of [Run],
// or of [Inbox.Apply] and the commit that followed it. It extends
// [warifu.DispositionOf] to this package's errors. If your commit fails, pass its
// error, and the action is a nack.
func Disposition(r warifu.Result, err error) warifu.Action {
	// Apply reports Accepted before the commit, so a later error overrides it.
	if _, rejected := errors.AsType[*warifu.RejectedError](err); err != nil && !rejected {
		r.Accepted = false
	}
	if r.Accepted || err == nil {
		return warifu.DispositionOf(r, err)
	}
	switch {
	case isHandlerError(err): // ignore any sentinel error that it wraps
		return warifu.DispositionOf(r, errors.New("the handler failed"))
	case errors.Is(err, warifu.ErrMismatch):
		return warifu.Disposition(warifu.Claim{Decision: warifu.Mismatch}, nil)
	case errors.Is(err, warifu.ErrTooOld):
		return warifu.Disposition(warifu.Claim{Decision: warifu.TooOld}, nil)
	case errors.Is(err, warifu.ErrInDoubt):
		return warifu.Disposition(warifu.Claim{Decision: warifu.InDoubt}, nil)
	case errors.Is(err, warifu.ErrInvalid):
		return warifu.Action{Kind: warifu.ActionDeadLetter}
	}
	return warifu.DispositionOf(r, err)
}

// mustRedeliver reports whether the event may yet take effect without a person, so that the later events of its key must wait.
func mustRedeliver(r *warifu.BatchResult) bool {
	return !r.Accepted && Disposition(r.Result, r.Err).Kind == warifu.ActionNack
}

func isHandlerError(err error) bool {
	_, ok := errors.AsType[*handlerError](err)
	return ok
}
