// Package apierr maps the server's internal errors, such as those of the store, to API errors. The
// same table decides which errors allow a claim to fail open.
package apierr

import (
	"context"
	"errors"
	"fmt"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/breaker"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// row maps a sentinel error to the API's error reason. Package fault derives the status code and
// retry delay from that reason.
type row struct {
	sentinel error
	reason   warifuv1.Reason
	// outage is true if the error allows a claim to fail open.
	outage  bool
	message string
}

// rows is the error table. An error may match several sentinels, and the first match wins. Keep the
// first six rows above storage.ErrUnknown (outcome unknown). For example, an error that is both
// ErrFull and ErrUnknown must not let a claim fail open, but the ErrUnknown row would allow it. The
// write behind such an error may have succeeded, so those six messages do not say "nothing was
// applied".
var rows = []row{
	{storage.ErrFull, warifuv1.Reason_REASON_STORE_FULL, false,
		"the store is low on disk space and is rejecting new claims"},
	{storage.ErrClockSuspect, warifuv1.Reason_REASON_CLOCK_SUSPECT, false,
		"the store's clock is not trusted, and this decision depends on it"},
	{storage.ErrNotDurable, warifuv1.Reason_REASON_OVERLOADED, false,
		"the record is not replicated yet; retry with the same attempt ID after retry_after"},
	{storage.ErrOutdated, warifuv1.Reason_REASON_OVERLOADED, false,
		"this server is reloading a restore mark or an alias; retry after retry_after"},
	{storage.ErrBusy, warifuv1.Reason_REASON_OVERLOADED, false,
		"the key is locked or the store is busy; retry after retry_after"},
	{storage.ErrKeySeen, warifuv1.Reason_REASON_OVERLOADED, false,
		"the store failed after it found a record of this event; resend the request after retry_after"},
	{storage.ErrUnknown, warifuv1.Reason_REASON_OUTCOME_UNKNOWN, true,
		"the change may or may not have been applied; retry with the same attempt ID"},
	{storage.ErrUnavailable, warifuv1.Reason_REASON_STORE_UNAVAILABLE, true,
		"the store is unavailable; nothing was applied; retry after retry_after"},
	{storage.ErrDamaged, warifuv1.Reason_REASON_INTERNAL, true,
		"the store is corrupt and cannot serve requests; an operator must restore it from a backup"},
	{storage.ErrClosed, warifuv1.Reason_REASON_SHUTTING_DOWN, false,
		"the server is shutting down; nothing was applied; retry on another server"},
	{storage.ErrRepeatedKey, warifuv1.Reason_REASON_INTERNAL, false,
		"internal error; report the request ID"},
	{storage.ErrBatchTooLarge, warifuv1.Reason_REASON_INTERNAL, false,
		"internal error; report the request ID"},
	{storage.ErrCursor, warifuv1.Reason_REASON_INVALID_PAGE_TOKEN, false,
		"the page token is invalid; start again without a token"},
	{arbiter.ErrOverloaded, warifuv1.Reason_REASON_OVERLOADED, false,
		"too many requests are queued; nothing was applied; retry after retry_after"},
	{tenant.ErrUnknownConsumer, warifuv1.Reason_REASON_UNKNOWN_CONSUMER, false,
		"the tenant accepts only declared consumers; declare this consumer or correct its name"},
	{tenant.ErrRemovedAlias, warifuv1.Reason_REASON_UNKNOWN_CONSUMER, false,
		"this name was an alias and has been removed; use the consumer's current name, add the alias again, or declare the name as a separate consumer"},
	{tenant.ErrFaultyConsumer, warifuv1.Reason_REASON_PRECONDITION, false,
		"the consumer's stored policy is invalid; nothing was applied; a tenant administrator must update it"},
	{context.DeadlineExceeded, warifuv1.Reason_REASON_DEADLINE_EXCEEDED, false,
		"the deadline passed before the work started; nothing was applied"},
	{context.Canceled, warifuv1.Reason_REASON_CANCELED, false,
		"the client canceled the request; nothing was applied"},
	{arbiter.ErrNotSent, warifuv1.Reason_REASON_CANCELED, false,
		"the client canceled the request; nothing was applied"},
}

func errorRow(err error) (row, bool) {
	for i := range rows {
		if errors.Is(err, rows[i].sentinel) {
			return rows[i], true
		}
	}
	return row{}, false
}

// IsKnown reports whether the error table has a row for err.
func IsKnown(err error) bool {
	_, known := errorRow(err)
	return known
}

// IsOutage reports whether err means that the store is unavailable and nothing
// is known about the key. Only such errors may fail open.
func IsOutage(err error) bool {
	r, _ := errorRow(err)
	return r.outage
}

// ForWrite returns the API error for a call that may have changed something.
// An error missing from the table is a bug, and its outcome is unknown.
func ForWrite(err error) *fault.Fault {
	var f *fault.Fault
	if errors.As(err, &f) {
		return f
	}
	if over, ok := errors.AsType[quota.Exceeded](err); ok {
		return interceptor.QuotaFault(over)
	}
	r, known := errorRow(err)
	if !known {
		return fault.Internal(err)
	}
	f = fault.New(r.reason, r.message).WithCause(err)
	if errors.Is(err, storage.ErrUnknown) || errors.Is(err, storage.ErrDamaged) {
		return f.MaybeApplied()
	}
	if open, ok := errors.AsType[breakerOpenError](err); ok {
		return f.After(open.after)
	}
	return f
}

// ForRead returns the API error for a read-only call. A read changes nothing, so it is never
// reported as OUTCOME_UNKNOWN.
func ForRead(err error) *fault.Fault {
	if !errors.Is(err, storage.ErrUnknown) {
		return ForWrite(err)
	}
	if r, _ := errorRow(err); !r.outage {
		return fault.New(r.reason, r.message).WithCause(err)
	}
	return fault.New(warifuv1.Reason_REASON_STORE_UNAVAILABLE, "the store did not respond; retry the request").WithCause(err)
}

// NoteFailure tells the concurrency limiter that part of a call failed in the store. A full disk is
// a response like any other. As a failure it could only lower the limit, and so shed duplicates.
func NoteFailure(call *interceptor.Call, err error) {
	if errors.Is(err, storage.ErrFull) {
		return
	}
	if errors.Is(err, storage.ErrBusy) {
		call.Contended()
		return
	}
	for _, sentinel := range []error{storage.ErrUnavailable, storage.ErrUnknown, storage.ErrClockSuspect, storage.ErrDamaged} {
		if errors.Is(err, sentinel) {
			call.Unanswered()
		}
	}
}

// ErrAttemptEnded rejects a claim whose attempt has already released its grant, or whose event an
// operator has since told Warifu to forget.
var ErrAttemptEnded = fault.New(warifuv1.Reason_REASON_ATTEMPT_ENDED,
	"this attempt was released or forgotten; claim with a new attempt ID")

// ErrRestored rejects a claim whose record may have been lost in a restore.
var ErrRestored = fault.New(warifuv1.Reason_REASON_RESTORED,
	"the store was restored from a backup and may have lost this event's record; nothing was applied; retry later or send event_time")

// ErrRestoreProvisional rejects a claim until an operator has said whether records were lost.
var ErrRestoreProvisional = fault.New(warifuv1.Reason_REASON_RESTORED,
	"the store may have lost this event's record; nothing was applied; retry after an operator has accepted or withdrawn the restore mark")

// ErrRestoredBehind withholds a grant because the store was restored from a backup while its clock
// was set too early.
var ErrRestoredBehind = fault.New(warifuv1.Reason_REASON_RESTORED,
	"the store was restored with a clock that is behind; nothing was applied; an operator must correct the clock and mark the restore again")

// Conflict returns the API error for an operator's action on a record that is missing or not in the
// expected state.
func Conflict(f *storage.Found) *fault.Fault {
	if f.Record.State == claim.Absent || f.Record.Expired(f.Now) {
		return fault.New(warifuv1.Reason_REASON_NOT_FOUND, "this event has no record; nothing was changed")
	}
	return fault.New(warifuv1.Reason_REASON_CONFLICT, fmt.Sprintf(
		"the claim has fence %d and is %s, so it changed after you read it or does not allow this action; nothing was changed; read it again",
		f.Record.Fence, f.Record.Effective(f.Now)))
}

type breakerOpenError struct{ after time.Duration }

// BreakerOpen returns the error of a claim that the circuit breaker rejected.
// ForWrite passes retryAfter on to the client.
func BreakerOpen(retryAfter time.Duration) error { return breakerOpenError{retryAfter} }

func (breakerOpenError) Error() string { return breaker.ErrAway.Error() }
func (breakerOpenError) Unwrap() error { return breaker.ErrAway }
