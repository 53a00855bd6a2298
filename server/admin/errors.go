package admin

import (
	"context"
	"errors"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/sealed"
)

// readFault maps a failed store or registry read to an API error.
func readFault(err error) error {
	switch {
	case errors.Is(err, storage.ErrCursor):
		return errPageToken
	case errors.Is(err, storage.ErrClosed):
		return fault.New(warifuv1.Reason_REASON_SHUTTING_DOWN, "the server is shutting down; retry on another server").WithCause(err)
	case errors.Is(err, storage.ErrUnavailable), errors.Is(err, storage.ErrUnknown),
		errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return fault.New(warifuv1.Reason_REASON_STORE_UNAVAILABLE, "the store is unavailable; retry later").WithCause(err)
	}
	return fault.Internal(err)
}

// listFault is like readFault, but reports an invalid query as the caller's error.
func listFault(err error) error {
	if invalid, ok := errors.AsType[*registry.InvalidError](err); ok {
		return fault.InvalidBecause(invalid.Field, invalid.Rule).WithCause(err)
	}
	return readFault(err)
}

// writeFault maps a failed registry write to an API error.
func writeFault(err error) error {
	var conflict *registry.ConflictError
	var invalid *registry.InvalidError
	switch {
	case errors.Is(err, storage.ErrUnknown):
		return errUnknown.WithCause(err)
	case errors.As(err, &conflict):
		return fault.New(warifuv1.Reason_REASON_CONFLICT,
			"the object already exists or changed after you read it; nothing was applied; read it again and retry").WithCause(err)
	case errors.As(err, &invalid):
		return fault.InvalidBecause(invalid.Field, invalid.Rule).WithCause(err)
	case errors.Is(err, sealed.ErrNoRow):
		return errNoConsumer
	case errors.Is(err, sealed.ErrKeysFull):
		return fault.New(warifuv1.Reason_REASON_PRECONDITION, "the limit on data keys has been reached; shred stored results first").WithCause(err)
	}
	return readFault(err)
}

var errUnknown = fault.New(warifuv1.Reason_REASON_OUTCOME_UNKNOWN,
	"the change may or may not have been applied; retry with the same change_id, or check the current state")

// afterCommit wraps the read that follows a committed change. It replaces a read error with
// OUTCOME_UNKNOWN, so that the client does not conclude that nothing was applied.
func afterCommit[M any](m M, err error) (M, error) {
	if err == nil {
		return m, nil
	}
	var none M
	return none, fault.New(warifuv1.Reason_REASON_OUTCOME_UNKNOWN, "the change was applied, but reading it back failed; check the current state").WithCause(err)
}
