package warifu

// Reject returns an error that a handler uses to reject its event permanently. The
// completion is stored with the outcome Rejected and replayed to duplicates. For a
// failure that may be temporary, such as "out of stock today", use [Retryable].
//
// Like Retryable, Reject applies only to the event of the handler that returns it. It
// does not propagate to an enclosing Do call. See [Handler].
func Reject(c Completion) error {
	c.Outcome = Rejected
	return &rejection{&RejectedError{Stored: c.stored()}}
}

// Retryable marks a handler's error as having occurred before any side effect. Do
// releases the grant, so the next claim is granted immediately. After an unmarked
// error the outcome is unknown, and the lease is left to expire. Retryable(nil)
// returns nil.
func Retryable(err error) error {
	if err == nil {
		return nil
	}
	return &retryableError{err}
}

// IsRetryable reports whether err was marked with [Retryable]. For an error returned
// by Do, it reports whether that call's handler marked it, in which case the message
// can be redelivered immediately. Marks from nested Do calls are ignored.
func IsRetryable(err error) bool {
	if _, ok := findMark[*retryableError](err); ok {
		return true
	}
	s, ok := findMark[*scopedError](err)
	return ok && s.retryable
}

// rejection marks an error from Reject. A bare RejectedError cannot serve as the mark, because a
// handler may also get one from a nested Do call for another event, and return it.
type rejection struct{ rejected *RejectedError }

func (e *rejection) Error() string { return e.rejected.Error() }
func (e *rejection) Unwrap() error { return e.rejected }

type retryableError struct{ error }

func (e *retryableError) Unwrap() error { return e.error }

// scopedError wraps an error that Do returns, to confine its meaning to that call's event. If the
// handler of an enclosing Do passes the error on, the outer event must not be rejected or released
// because of it. errors.Is and errors.As see through the wrapper, but findMark, which the SDK uses,
// does not.
type scopedError struct {
	error
	retryable bool // the handler used Retryable
}

func (e *scopedError) Unwrap() error { return e.error }

// scopeError wraps an error in a scopedError if it was marked by Reject or Retryable, or comes from
// a client call that the handler made. Callers show where the error arose through its static type
// E: *Error for a failure of Do's own request, and plain error for one that the handler returned.
func scopeError[E error](err E, retryable bool) error {
	_, ownCall := any(&err).(**Error)
	if !retryable && !IsRetryable(err) && (ownCall || !hasCallError(err)) {
		return err
	}
	return &scopedError{err, retryable}
}

func hasCallError(err error) bool {
	_, failed := findMark[*Error](err)
	_, rejected := findMark[*RejectedError](err)
	return failed || rejected
}

// findMark is like errors.AsType, but does not descend into a scopedError.
func findMark[T error](err error) (mark T, found bool) {
	if mark, found = err.(T); found { //nolint:errorlint // this function does the unwrapping
		return mark, true
	}
	switch e := err.(type) { //nolint:errorlint // as above
	case *scopedError:
	case interface{ Unwrap() error }:
		return findMark[T](e.Unwrap())
	case interface{ Unwrap() []error }:
		for _, inner := range e.Unwrap() {
			if mark, found = findMark[T](inner); found {
				break
			}
		}
	}
	return mark, found
}

func (e *RejectedError) completion() Completion {
	s := &e.Stored
	return Completion{Outcome: Rejected, Body: s.Body, ContentType: s.ContentType, Metadata: s.Metadata}
}
