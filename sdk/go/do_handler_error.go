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

// rejection is the mark of Reject. A RejectedError alone is none: Do returns it
// for other events too.
type rejection struct{ rejected *RejectedError }

func (e *rejection) Error() string { return e.rejected.Error() }
func (e *rejection) Unwrap() error { return e.rejected }

// retryableError is the mark of Retryable.
type retryableError struct{ error }

func (e *retryableError) Unwrap() error { return e.error }

// scopedError is a handler's error as its Do returns it: all that it was for
// errors.Is and errors.As, but no verdict on the event of a handler around it, nor
// what a call for its own event came to.
type scopedError struct {
	error
	retryable bool // the verdict it was
}

func (e *scopedError) Unwrap() error { return e.error }

// scopeError spends the marks of an error that Do is about to return, and says of a
// handler's error that holds what calls of its own came to that they were about
// something else. What Do's own call came to has the type *Error where it is passed
// here, a handler's error has the type error even when it is the very same. Errors
// without any of it stay what they are.
func scopeError[E error](err E, retryable bool) error {
	_, clone := any(&err).(**Error)
	if !retryable && !IsRetryable(err) && (clone || !hasCallError(err)) {
		return err
	}
	return &scopedError{err, retryable}
}

// hasCallError reports whether the error holds what calls of a client came to.
func hasCallError(err error) bool {
	_, failed := findMark[*Error](err)
	_, rejected := findMark[*RejectedError](err)
	return failed || rejected
}

// findMark finds a mark in an error's tree as errors.As would, but does not look
// into what another Do has settled.
func findMark[T error](err error) (mark T, found bool) {
	if mark, found = err.(T); found { //nolint:errorlint // this is what walks the tree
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

// completion is what a refusal asks to be stored.
func (e *RejectedError) completion() Completion {
	s := &e.Stored
	return Completion{Outcome: Rejected, Body: s.Body, ContentType: s.ContentType, Metadata: s.Metadata}
}
