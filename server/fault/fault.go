// Package fault defines the API's error type. A Fault has a reason code and a message for the
// client, and reports whether the call may have been applied. Handlers and interceptors return
// faults, and interceptor.RequestID converts them to Connect errors. A fault's underlying Go error,
// its cause, is never sent to clients.
package fault

import (
	"errors"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// Fault is one failure of a call or of an item of a batch. It is immutable
// once returned.
//
//nolint:errname // the name is exported API
type Fault struct {
	Reason       warifuv1.Reason
	Message      string
	Field        string // for INVALID_FIELD, the field's path in the request
	Limit        string // for INVALID_FIELD, the violated rule
	cause        error
	retryAfter   time.Duration // 0 means the reason's default
	maybeApplied bool          // overrides reasonSpec.notApplied
}

type reasonSpec struct {
	code       connect.Code
	notApplied bool          // the call certainly changed nothing
	retryAfter time.Duration // 0 if a retry does not help
}

// reasonSpecs defines how each reason is sent. If notApplied is false, the client must resend the
// same attempt ID to learn the outcome.
var reasonSpecs = [...]reasonSpec{
	warifuv1.Reason_REASON_UNSPECIFIED:        {connect.CodeUnimplemented, true, 0},
	warifuv1.Reason_REASON_INVALID_FIELD:      {connect.CodeInvalidArgument, true, 0},
	warifuv1.Reason_REASON_UNAUTHENTICATED:    {connect.CodeUnauthenticated, true, 0},
	warifuv1.Reason_REASON_PERMISSION_DENIED:  {connect.CodePermissionDenied, true, 0},
	warifuv1.Reason_REASON_UNKNOWN_CONSUMER:   {connect.CodeNotFound, true, 0},
	warifuv1.Reason_REASON_ATTEMPT_ENDED:      {connect.CodeFailedPrecondition, true, 0},
	warifuv1.Reason_REASON_STORE_UNAVAILABLE:  {connect.CodeUnavailable, true, 500 * time.Millisecond},
	warifuv1.Reason_REASON_OUTCOME_UNKNOWN:    {connect.CodeUnavailable, false, 100 * time.Millisecond},
	warifuv1.Reason_REASON_CLOCK_SUSPECT:      {connect.CodeUnavailable, true, 30 * time.Second},
	warifuv1.Reason_REASON_RESTORED:           {connect.CodeUnavailable, true, 30 * time.Second},
	warifuv1.Reason_REASON_STORE_FULL:         {connect.CodeResourceExhausted, true, 30 * time.Second},
	warifuv1.Reason_REASON_OVERLOADED:         {connect.CodeResourceExhausted, true, 200 * time.Millisecond},
	warifuv1.Reason_REASON_SHUTTING_DOWN:      {connect.CodeUnavailable, true, 200 * time.Millisecond},
	warifuv1.Reason_REASON_DEADLINE_EXCEEDED:  {connect.CodeDeadlineExceeded, true, 0},
	warifuv1.Reason_REASON_INVALID_PAGE_TOKEN: {connect.CodeInvalidArgument, true, 0},
	warifuv1.Reason_REASON_INTERNAL:           {connect.CodeInternal, false, 0},
	warifuv1.Reason_REASON_CANCELED:           {connect.CodeCanceled, true, 0},
	warifuv1.Reason_REASON_TENANT_SUSPENDED:   {connect.CodePermissionDenied, true, 0},
	warifuv1.Reason_REASON_QUOTA_EXCEEDED:     {connect.CodeResourceExhausted, true, time.Second},
	warifuv1.Reason_REASON_NOT_FOUND:          {connect.CodeNotFound, true, 0},
	warifuv1.Reason_REASON_ALREADY_EXISTS:     {connect.CodeAlreadyExists, true, 0},
	warifuv1.Reason_REASON_CONFLICT:           {connect.CodeFailedPrecondition, true, 0},
	warifuv1.Reason_REASON_PRECONDITION:       {connect.CodeFailedPrecondition, true, 0},
}

// New returns a fault with text for the caller.
func New(reason warifuv1.Reason, message string) *Fault {
	return &Fault{Reason: reason, Message: message}
}

// Invalid returns the fault for a field that violates a limit. Word the limit to follow "must be",
// as in "at most 1 MiB": the server and the SDKs both build their messages that way.
func Invalid(field, limit string) *Fault {
	f := InvalidBecause(field, limit)
	f.Message = field + ": must be " + limit
	return f
}

// InvalidBecause is like Invalid for a text that already says what is wrong, such
// as another error's message.
func InvalidBecause(field, why string) *Fault {
	return &Fault{
		Reason: warifuv1.Reason_REASON_INVALID_FIELD, Message: field + ": " + why,
		Field: field, Limit: why,
	}
}

// Within returns f with a prefix, such as "items[3]", added to its field path.
func (f *Fault) Within(outer string) *Fault {
	if f.Field == "" {
		return f
	}
	inner := *f
	inner.Field = outer + "." + f.Field
	inner.Message = inner.Field + ": " + strings.TrimPrefix(f.Message, f.Field+": ")
	return &inner
}

// WithCause returns f with an error that is logged and never sent.
func (f *Fault) WithCause(err error) *Fault {
	clone := *f
	clone.cause = err
	return &clone
}

// After returns a copy of f with the retry delay d.
func (f *Fault) After(d time.Duration) *Fault {
	clone := *f
	clone.retryAfter = d
	return &clone
}

// MaybeApplied returns f without the promise that nothing was applied.
func (f *Fault) MaybeApplied() *Fault {
	clone := *f
	clone.maybeApplied = true
	return &clone
}

// Error includes the cause, so use it only for logs.
func (f *Fault) Error() string {
	if f.cause == nil {
		return f.Message
	}
	return f.Message + ": " + f.cause.Error()
}

// Unwrap returns the cause.
func (f *Fault) Unwrap() error { return f.cause }

// Code returns the wire code of the fault's reason.
func (f *Fault) Code() connect.Code { return f.spec().code }

// NotApplied reports whether the call certainly changed nothing.
func (f *Fault) NotApplied() bool { return !f.maybeApplied && f.spec().notApplied }

// RetryAfter returns the suggested retry delay, or 0 if a retry does not help.
func (f *Fault) RetryAfter() time.Duration {
	if f.retryAfter > 0 {
		return f.retryAfter
	}
	return f.spec().retryAfter
}

func (f *Fault) spec() reasonSpec {
	if f.Reason < 0 || int(f.Reason) >= len(reasonSpecs) {
		return reasonSpecs[warifuv1.Reason_REASON_INTERNAL]
	}
	return reasonSpecs[f.Reason]
}

// Info returns the detail that every error of this API carries.
func (f *Fault) Info(requestID string) *warifuv1.ErrorInfo {
	info := &warifuv1.ErrorInfo{
		Reason: f.Reason, Field: f.Field, Limit: f.Limit,
		RequestId: requestID, NotApplied: f.NotApplied(),
	}
	if after := f.RetryAfter(); after > 0 {
		info.RetryAfter = durationpb.New(after)
	}
	return info
}

// Item converts f to the error of one batch item.
func (f *Fault) Item(requestID string) *warifuv1.ItemError {
	return &warifuv1.ItemError{Code: f.Code().String(), Message: f.Message, Info: f.Info(requestID)}
}

// Wire converts f to a Connect error with ErrorInfo and, if f is retryable, google.rpc.RetryInfo.
func (f *Fault) Wire(requestID string) *connect.Error {
	err := attach(connect.NewError(f.Code(), f.Message), f.Info(requestID))
	if after := f.RetryAfter(); after > 0 {
		err = attach(err, &errdetails.RetryInfo{RetryDelay: durationpb.New(after)})
	}
	return err.WithCause(f)
}

// attach adds a detail to err. If the detail cannot be marshaled, the error is sent without it.
func attach(err *connect.Error, detail proto.Message) *connect.Error {
	packed, packErr := connectproto.NewErrorDetail(detail)
	if packErr != nil {
		return err.WithCause(packErr)
	}
	return err.WithDetail(packed)
}

// Of converts err to a Fault. Transport errors from reading the request become client errors. Any
// other error that is not already a Fault is a bug, and becomes Internal.
func Of(err error) *Fault {
	if f, ok := errors.AsType[*Fault](err); ok {
		return f
	}
	var connectErr *connect.Error
	if !errors.As(err, &connectErr) || connectErr.IsRemote() {
		return Internal(err)
	}
	switch connectErr.Code() {
	case connect.CodeInvalidArgument:
		return &Fault{Reason: warifuv1.Reason_REASON_INVALID_FIELD, Message: oneLine(connectErr.Message()), cause: err}
	case connect.CodeResourceExhausted: // the transport's read limit
		return Invalid("request", "at most 1 MiB").WithCause(err)
	case connect.CodeCanceled:
		return New(warifuv1.Reason_REASON_CANCELED, "the client canceled the request").WithCause(err)
	case connect.CodeDeadlineExceeded:
		return New(warifuv1.Reason_REASON_DEADLINE_EXCEEDED, "the deadline passed before the server read the request").WithCause(err)
	case connect.CodeUnimplemented:
		return New(warifuv1.Reason_REASON_UNSPECIFIED, oneLine(connectErr.Message())).WithCause(err)
	default:
		return Internal(err)
	}
}

// Internal returns the error for a server bug. Its message does not reveal the cause.
func Internal(cause error) *Fault {
	return New(warifuv1.Reason_REASON_INTERNAL, internalMessage).WithCause(cause)
}

const internalMessage = "internal error; the change may or may not have been applied; retry with the same attempt ID and report the request ID"

// ForRead returns f as it suits a call without side effects, which cannot have applied anything.
func (f *Fault) ForRead() *Fault {
	if f.Reason == warifuv1.Reason_REASON_OUTCOME_UNKNOWN { // a dry run uses the handlers of real changes
		return New(warifuv1.Reason_REASON_STORE_UNAVAILABLE, "the call failed or timed out, and changed nothing; retry later").WithCause(f.cause)
	}
	if f.Message != internalMessage {
		return f
	}
	clone := *f
	clone.Message = "internal error; retry, and report the request ID"
	return &clone
}

// messageBytesMax limits the text copied from a transport error.
const messageBytesMax = 300

func oneLine(s string) string {
	s = strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(s, "?"))
	if len(s) > messageBytesMax {
		s = strings.ToValidUTF8(s[:messageBytesMax], "") + "..."
	}
	return s
}
