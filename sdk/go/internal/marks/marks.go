// Package marks keeps what a handler says about its error, such as "no effect", from describing an
// enclosing handler that passes the error on.
package marks

import "errors"

// ErrHoldMax accompanies the error for a lost lease if the handler was too slow, and no outage is to blame.
var ErrHoldMax = errors.New("the grant has lasted for the consumer's hold_max")

// RetryableError marks an error that occurred before any effect.
type RetryableError struct{ Err error }

func (e *RetryableError) Error() string { return e.Err.Error() }
func (e *RetryableError) Unwrap() error { return e.Err }

// UnavailableError marks an error, within a [RetryableError], as an outage of something that the handler needs.
type UnavailableError struct{ Err error }

func (e UnavailableError) Error() string { return e.Err.Error() }
func (e UnavailableError) Unwrap() error { return e.Err }

// ReasonStepOpen is the reason of the error for a handler that has left a held step open.
const ReasonStepOpen = "STEP_OPEN"

// ScopedError wraps the error of a call that ran a handler, to confine its marks to that call's
// event. errors.Is and errors.As see through it, but [Find] does not.
type ScopedError struct {
	Err error
	// Retryable reports that the call's own handler marked the error.
	Retryable bool
}

func (e *ScopedError) Error() string { return e.Err.Error() }
func (e *ScopedError) Unwrap() error { return e.Err }

// Find is like errors.AsType, but does not descend into a [ScopedError].
func Find[T error](err error) (mark T, found bool) {
	if mark, found = err.(T); found { //nolint:errorlint // this function does the unwrapping
		return mark, true
	}
	switch e := err.(type) { //nolint:errorlint // as above
	case *ScopedError:
	case interface{ Unwrap() error }:
		return Find[T](e.Unwrap())
	case interface{ Unwrap() []error }:
		for _, inner := range e.Unwrap() {
			if mark, found = Find[T](inner); found {
				break
			}
		}
	}
	return mark, found
}

// Has reports whether a handler's error, or that of the call that ran the handler, has a mark of
// the handler's own. T must be [*RetryableError] or a type that it wraps.
func Has[T error](err error) bool {
	if _, found := Find[T](err); found {
		return true
	}
	s, scoped := Find[*ScopedError](err)
	if !scoped || !s.Retryable {
		return false
	}
	_, found := Find[T](s.Err)
	return found
}

// Scope confines the retryable mark of a handler's error, if it has one.
func Scope(err error) error {
	if !Has[*RetryableError](err) {
		return err
	}
	_, own := Find[*RetryableError](err)
	return &ScopedError{err, own}
}
