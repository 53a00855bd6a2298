package arbiter

import (
	"context"
	"errors"
	"fmt"

	"github.com/warifu/warifu/storage"
)

// Both errors mean that nothing was applied.
var (
	// ErrOverloaded means that the queue is full. Retry later.
	ErrOverloaded = errors.New("too many requests are queued; nothing was applied; retry later")
	// ErrNotSent means that the caller's context ended while its request was queued, or waiting for
	// another attempt to finish the event. The returned error also wraps the context's error.
	ErrNotSent = errors.New("the caller canceled before the request reached the store; nothing was applied")
)

func notSent(ctx context.Context) error { return fmt.Errorf("%w: %w", ErrNotSent, ctx.Err()) }

// checkResponse counts a store call and classifies its error. A wrong number of results is also an
// error.
func (l *lane[Q, A]) checkResponse(method string, sent, returned int, err error) error {
	l.count.trips.Add(1)
	switch {
	case err != nil:
		return fmt.Errorf("%s: %s: %w", l.action, method, l.classify(err))
	case sent != returned:
		return fmt.Errorf("%s: %s: %w (the store returned %d of %d items)", l.action, method, l.fallbackErr, returned, sent)
	}
	return nil
}

// classify returns the known errors of package storage unchanged. Any other error becomes
// l.fallbackErr with the original's text. The original is not wrapped, so that errors.Is cannot
// mistake the store's context timeout for the caller's.
func (l *lane[Q, A]) classify(err error) error {
	for _, sentinel := range []error{
		storage.ErrUnavailable, storage.ErrUnknown, storage.ErrFull, storage.ErrClockSuspect,
		storage.ErrDamaged, storage.ErrClosed, storage.ErrRepeatedKey, storage.ErrBatchTooLarge,
	} {
		if errors.Is(err, sentinel) {
			return err
		}
	}
	return fmt.Errorf("%w (%v)", l.fallbackErr, err) //nolint:errorlint // deliberately not wrapped
}
