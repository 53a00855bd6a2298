package warifu

import (
	"errors"
	"fmt"
	"strings"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/transport"
)

// Sentinel errors for use with [errors.Is]. An [*Error] matches exactly one of them,
// or the error of the caller's context. It also matches [ErrOutcomeUnknown] if the
// call may have been applied.
//
// [ErrUnavailable] and [ErrOverloaded] are transient failures. They never indicate a
// decision about the event, and the same call can be retried unchanged.
var (
	// ErrUnavailable means that the server or its store is unavailable, or that the
	// response was lost. Do not process the event. Nack the message with a delay of
	// at least [Error.RetryAfter].
	ErrUnavailable = errors.New("service unavailable; try again later")
	// ErrOverloaded means that the server is overloaded, the event's record is locked or
	// the client's queue is full. Handle it like ErrUnavailable, and reduce the request rate.
	ErrOverloaded = errors.New("overloaded or busy; try again later")
	// ErrQuotaExceeded means that the tenant exceeded the quota or rate limit named
	// in [Error.Field]. Handle it like ErrUnavailable. Quotas never block completions.
	ErrQuotaExceeded = errors.New("tenant quota exceeded; try again later")
	// ErrOutcomeUnknown matches any error after which the call may or may not have
	// been applied. To find out, retry with the same attempt ID, which is safe.
	ErrOutcomeUnknown = errors.New("the call may or may not have been applied; retry with the same attempt ID")

	// ErrUnauthenticated means that the API key is missing, invalid or revoked.
	ErrUnauthenticated = errors.New("the API key is missing, invalid or revoked")
	// ErrPermissionDenied means that the API key lacks permission, the tenant is
	// suspended, or an administrator must fix the tenant's configuration. The
	// message gives the cause.
	ErrPermissionDenied = errors.New("permission denied")
	// ErrInvalid means that the request is invalid and a retry cannot succeed.
	// [Error.Field] and [Error.Limit] name the field and the rule it breaks.
	ErrInvalid = errors.New("invalid request")
	// ErrUnknownConsumer means that the consumer is not declared and the tenant
	// accepts only declared consumers.
	ErrUnknownConsumer = errors.New("the consumer is not declared")

	// ErrInProgress means that another attempt holds the lease. Nack the message
	// with a delay of [Error.RetryAfter], or claim with [WithWait].
	ErrInProgress = errors.New("another attempt is in progress")
	// ErrMismatch means that the event ID was already used with different content.
	// Dead-letter the message.
	ErrMismatch = errors.New("the event ID was already used with different content")
	// ErrInDoubt means that an earlier attempt's outcome is unknown. Do not process
	// the event. Park the message until an operator resolves the event.
	ErrInDoubt = errors.New("the event is in doubt until an operator resolves it")
	// ErrTooOld means that the event may have been processed and its record may have
	// expired. Send the message for review instead of treating it as new.
	ErrTooOld = errors.New("the event is too old to deduplicate")
	// ErrUnprotected is returned by [Claim.Err] when [Client.Record] fails open. The
	// client journals the call as a run that may have happened. Claim and Do return
	// an unprotected grant instead.
	ErrUnprotected = errors.New("service unavailable and the policy is FAIL_OPEN; the event was not recorded but is journaled as possibly run")
	// ErrRejected means that this or an earlier attempt rejected the event
	// permanently. The [*RejectedError] holds the stored result. Ack the message.
	ErrRejected = errors.New("the event was permanently rejected")

	// ErrStale means that this attempt no longer owns the event or its lease has
	// expired. The call changed nothing. [Error.State] is the event's current state.
	ErrStale = errors.New("this attempt no longer owns the event")
	// ErrResultConflict means that this attempt already completed with a different
	// result, which is kept. It indicates a bug or a nondeterministic handler.
	ErrResultConflict = errors.New("this attempt already completed with a different result")
	// ErrAttemptEnded means that this attempt was released or an operator forgot the
	// event. Claim again with a new attempt ID.
	ErrAttemptEnded = errors.New("this attempt has ended")
	// ErrLeaseLost is the cause of a handler's context being canceled when its lease
	// expires or another attempt takes over. The handler must stop making changes.
	ErrLeaseLost = errors.New("lease lost")

	// ErrReply means that the response is for a different event or did not come from
	// a compatible Warifu server. Check the URL and any proxy in front of the server.
	ErrReply = errors.New("invalid response")
	// ErrInternal indicates a bug in the server. Search its log for [Error.RequestID].
	ErrInternal = errors.New("internal server error")
	// ErrClosed means that the client was closed before the call started.
	ErrClosed = errors.New("the client is closed")
)

// Error describes a failed call.
type Error struct {
	// Op is the call that failed: "claim", "complete", "extend", "release",
	// "lookup", "policy", "reconcile", "do", "step" or "save".
	Op string
	// Code is the Connect error code, such as "invalid_argument". It is empty if the
	// error did not come from the server or the transport.
	Code string
	// Reason is the server's reason code without its prefix, such as "INVALID_FIELD",
	// or empty. [Client.Do] sets "RESULT_OMITTED" for an invalid completion, and "STEP_OPEN" for a
	// held step whose outcome is unknown.
	Reason string
	// Message is a human-readable description.
	Message string
	// Field and Limit name the invalid field and the rule it breaks, such as
	// "event_id" and "1-512 bytes".
	Field, Limit string
	// RequestID identifies the request in the server's log.
	RequestID string
	// RetryAfter is how long to wait before retrying, or 0 if unspecified.
	RetryAfter time.Duration
	// State is the event's state, if the response included it (ErrStale,
	// ErrResultConflict).
	State State
	// OnUnavailable is the failure policy that applied to a claim that returned ErrUnavailable. It
	// is FailClosed even for a FAIL_OPEN consumer if the journal is full, the server gave a Reason
	// other than an outage, or the client has seen the event before. FailOpen means that the claim
	// would have failed open, but the caller's context was done.
	OnUnavailable FailurePolicy
	// NotApplied reports that no try of this call changed anything. If it is false,
	// the outcome is unknown and the error matches ErrOutcomeUnknown. The exception
	// is the reason "RESULT_OMITTED", which means that the event was completed.
	NotApplied bool

	kind  error // the sentinel; nil if the caller canceled
	cause error
}

// Error describes the failure and notes whether the outcome is unknown.
func (e *Error) Error() string {
	var b strings.Builder
	b.WriteString("warifu: " + e.Op)
	for _, part := range []string{e.kindText(), e.Reason, e.Message} {
		if part != "" {
			b.WriteString(": " + part)
		}
	}
	// Add the field and its limit, unless this is a quota error or e.Message already states them.
	if e.Field != "" && !errors.Is(e.kind, ErrQuotaExceeded) && !strings.HasPrefix(e.Message, e.Field+": ") {
		fmt.Fprintf(&b, ": field %s must be %s", e.Field, e.Limit)
	}
	if e.State != StateUnknown {
		fmt.Fprintf(&b, ": state is %s", e.State)
	}
	if e.cause != nil && e.Message == "" { // a message already includes the cause
		b.WriteString(": " + e.cause.Error())
	}
	if e.outcomeUnknown() && !errors.Is(e.kind, ErrReply) {
		b.WriteString("; outcome unknown")
	}
	if e.RetryAfter > 0 {
		fmt.Fprintf(&b, "; retry after %s", e.RetryAfter)
	}
	if e.RequestID != "" {
		b.WriteString("; request " + e.RequestID)
	}
	return b.String()
}

func (e *Error) kindText() string {
	if e.kind == nil {
		return ""
	}
	return e.kind.Error()
}

// Is reports whether target is [ErrOutcomeUnknown] and the call may have been applied.
// The other sentinels match through Unwrap.
func (e *Error) Is(target error) bool { return target == ErrOutcomeUnknown && e.outcomeUnknown() }

func (e *Error) outcomeUnknown() bool { return !e.NotApplied && e.Reason != reasonResultOmitted }

// Unwrap returns the sentinel and the cause.
func (e *Error) Unwrap() []error {
	var errs []error
	if e.kind != nil {
		errs = append(errs, e.kind)
	}
	if e.cause != nil {
		errs = append(errs, e.cause)
	}
	return errs
}

// orNil converts e to the error interface without creating a typed nil.
func (e *Error) orNil() error {
	if e == nil {
		return nil
	}
	return e
}

// RejectedError is a permanent business failure that a handler reported with [Reject].
// It is stored and returned for every duplicate. If a handler returns a RejectedError
// from a nested Do call, the handler's own event is not rejected.
type RejectedError struct {
	// Stored is the completion that the rejecting attempt stored.
	Stored Stored
}

// Error reports that the event was rejected. It does not include the stored result.
func (e *RejectedError) Error() string { return "warifu: " + ErrRejected.Error() }

// Unwrap returns ErrRejected.
func (e *RejectedError) Unwrap() error { return ErrRejected }

// kindErrors is indexed by transport.Kind.
var kindErrors = [...]error{
	transport.Canceled: nil, transport.Unavailable: ErrUnavailable, transport.Overloaded: ErrOverloaded,
	transport.QuotaExceeded: ErrQuotaExceeded, transport.Unauthenticated: ErrUnauthenticated,
	transport.PermissionDenied: ErrPermissionDenied, transport.Invalid: ErrInvalid, transport.UnknownConsumer: ErrUnknownConsumer,
	transport.AttemptEnded: ErrAttemptEnded, transport.InvalidReply: ErrReply, transport.Internal: ErrInternal,
}

// errorOf returns the public form of a failure, or nil.
func errorOf(f *transport.Failure) *Error {
	if f == nil {
		return nil
	}
	return &Error{
		Op: f.Op, Code: f.Code, Reason: f.Reason, Message: f.Message, Field: f.Field, Limit: f.Limit, RequestID: f.RequestID,
		RetryAfter: f.RetryAfter, NotApplied: f.NotApplied, kind: kindErrors[f.Kind], cause: f.Cause,
	}
}

func fromRPCError(op string, err error) *Error { return errorOf(transport.FromRPC(op, err)) }

func fromItemError(op string, item *warifuv1.ItemError) *Error {
	return errorOf(transport.FromItem(op, item))
}

// isOutage is [transport.Failure.Outage] for an Error, which may be nil.
func isOutage(e *Error) bool {
	return e != nil && errors.Is(e.kind, ErrUnavailable) && transport.OutageReason(e.Reason)
}

// indeterminate reports whether the call failed without a final decision from the server, so that
// it may succeed later.
func (e *Error) indeterminate() bool {
	return errors.Is(e.kind, ErrUnavailable) || errors.Is(e.kind, ErrOverloaded) ||
		errors.Is(e.kind, ErrQuotaExceeded) || errors.Is(e.kind, ErrInternal) || errors.Is(e.kind, ErrReply)
}

func notAppliedError(op string, kind error) *Error {
	return &Error{Op: op, kind: kind, NotApplied: true}
}

func invalidResponse(op, cause string) *Error { return &Error{Op: op, kind: ErrReply, Message: cause} }

func closedError(op string) *Error { return &Error{Op: op, kind: ErrClosed, NotApplied: true} }
