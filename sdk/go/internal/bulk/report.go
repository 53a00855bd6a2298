// Package bulk lets many events share one call of a handler. Each event still has its own claim or delivery,
// and waits here for its part of the result. docs/reference/batches.md has the rules.
package bulk

import (
	"context"
	"errors"
	"sync"
)

// ErrUnreported is the error of an event about which a handler has said nothing.
var ErrUnreported = errors.New("the batch handler did not report on this event; call Complete or Fail on every item")

// NotRunError means that an event has had no effect, and no run that could show whether it is bad.
type NotRunError struct{ Cause error }

func (e NotRunError) Error() string {
	return "the batch ended before the event could run: " + e.Cause.Error()
}
func (e NotRunError) Unwrap() error { return e.Cause }

// Report is what one call of a handler says about one event. C is the type of a completion.
type Report[C any] struct {
	lease context.Context //nolint:containedctx // the event's own; nil in an inbox

	mu   sync.Mutex
	set  bool
	done C
	err  error
}

// Set stores the report, unless there is one.
func (r *Report[C]) Set(done C, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.set {
		r.set, r.done, r.err = true, done, err
	}
}

// Get returns the report. ok is false if there is none.
func (r *Report[C]) Get() (done C, ok bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.done, r.set, r.err
}

// Cause returns why the handler must stop working on the event, or nil.
func (r *Report[C]) Cause() error {
	if r.lease == nil {
		return nil
	}
	return context.Cause(r.lease)
}

// SharedError is the error of an event that another event, or its whole batch, has failed. It does not show
// that the event is bad.
type SharedError struct {
	Err error
	// Ran means that the handler has had the event, or a copy of it.
	Ran bool
}

func (e *SharedError) Error() string { return e.Err.Error() }
func (e *SharedError) Unwrap() error { return e.Err }
