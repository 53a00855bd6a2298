package storage

import (
	"errors"
	"fmt"
)

// Drivers translate their internal errors to these sentinels.
var (
	// ErrUnavailable: the store cannot serve the call, and nothing was applied. Retry it unchanged.
	ErrUnavailable = errors.New("store unavailable, nothing was applied; retry")
	// ErrBusy: the store is up, but a row lock, repeated conflicts or a full
	// connection pool kept this call from running. Nothing was applied. It also
	// matches ErrUnavailable, so test for it first: it is not an outage.
	ErrBusy = fmt.Errorf("store is busy: %w", ErrUnavailable)
	// ErrOutdated: a restore mark or an alias differs from the claim.Basis of an item in the batch.
	// Reload the registry and build the request again. It also matches ErrBusy.
	ErrOutdated = fmt.Errorf("the server's restore marks or aliases are out of date: %w", ErrBusy)
	// ErrUnknown: the call may or may not have been applied. Resend it with the
	// same attempt ID.
	ErrUnknown = errors.New("outcome unknown; the call may have been applied")
	// ErrNotDurable: the store holds a record for the key, but cannot confirm
	// that it has reached the required replicas. It also matches ErrUnknown. The
	// key may be completed, so the claim must not fail open.
	ErrNotDurable = fmt.Errorf("the record is not replicated yet: %w", ErrUnknown)
	// ErrFull: the store is low on space and rejects new claims; nothing was applied. It still
	// accepts completions, extensions and releases.
	ErrFull = errors.New("store is low on disk space and rejects new claims; free up or add disk space")
	// ErrClockSuspect: the store's clock jumped, and the result would depend on a record or lease
	// expiry. Nothing was applied. Retry later, or have an operator confirm or repair the time.
	ErrClockSuspect = errors.New("the store's clock jumped and is not confirmed yet")
	// ErrDamaged: stored data is corrupt, and is never used for a decision. Restore a backup.
	ErrDamaged = errors.New("store is corrupt")
	// ErrClosed: the store was closed; nothing was applied.
	ErrClosed = errors.New("store is closed")
	// ErrRepeatedKey: a batch contains a key twice, which is a bug in the caller.
	ErrRepeatedKey = errors.New("a key is repeated in one batch")
	// ErrBatchTooLarge: a batch exceeds claim.BatchItemsMax, which is a bug in the caller.
	ErrBatchTooLarge = errors.New("batch is too large")
	// ErrCursor: the cursor was not issued by this store.
	ErrCursor = errors.New("unknown cursor")
)

// ErrKeySeen marks a failure that came after a record of the key was read. Such a claim must not
// fail open, because the event is known to have been claimed before. The error also matches one of
// the sentinels above, which tells whether anything was applied.
var ErrKeySeen = errors.New("a record for the key was read before the failure")

// KeySeen marks err with ErrKeySeen.
func KeySeen(err error) error {
	if errors.Is(err, ErrKeySeen) {
		return err
	}
	return fmt.Errorf("%w (%w)", err, ErrKeySeen)
}

// ErrCopyLock means that no server may use the store, because of `warifu store copy`: the store is
// either the source of a copy, or a target whose copy has not finished.
var ErrCopyLock = errors.New("the store is the source or the unfinished target of 'warifu store copy'; run 'warifu store status' to see which")
