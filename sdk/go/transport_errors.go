package warifu

import (
	"errors"
	"io"
	"net"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

var errProtocol = errors.New("unsupported protocol version")

// isOutage reports whether the server is unreachable or reports that its store is unavailable. Only
// these errors make the client fail open or open its circuit breaker. No other error reason counts
// as an outage, including any that a newer server adds.
func isOutage(e *Error) bool {
	return e != nil && errors.Is(e.kind, ErrUnavailable) &&
		(e.Reason == "" || e.Reason == "STORE_UNAVAILABLE" || e.Reason == "OUTCOME_UNKNOWN")
}

func fromRPCError(op string, err error) *Error {
	e := &Error{Op: op, cause: err}
	ce, ok := errors.AsType[*connect.Error](err)
	if !ok {
		e.setKind(false, ErrReply) // a transport failure is always a *connect.Error, so this must be an invalid response
		return e
	}
	e.Code, e.Message, e.cause = ce.Code().String(), ce.Message(), ce.Unwrap()
	info := &warifuv1.ErrorInfo{}
	for _, d := range ce.Details() {
		readDetail(e, info, d)
	}
	e.setInfo(info, ce.Code())
	if errors.Is(e.kind, ErrReply) && connectionLost(err) {
		e.kind, e.retryable = ErrUnavailable, true
	}
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		e.NotApplied = true // nothing was sent
	}
	return e
}

// connectionLost reports whether the connection broke mid-response, as in a server crash. The
// response is then lost rather than invalid.
func connectionLost(err error) bool {
	_, network := errors.AsType[net.Error](err)
	return network || errors.Is(err, io.ErrUnexpectedEOF)
}

// readDetail decodes one error detail into e or info. It ignores unknown and corrupt details.
func readDetail(e *Error, info *warifuv1.ErrorInfo, d *connect.ErrorDetail) {
	switch d.Type[strings.LastIndexByte(d.Type, '/')+1:] {
	case "warifu.v1.ErrorInfo":
		if proto.Unmarshal(d.Value, info) != nil {
			proto.Reset(info)
		}
	case "google.rpc.RetryInfo":
		var r errdetails.RetryInfo
		if proto.Unmarshal(d.Value, &r) == nil {
			e.RetryAfter = r.GetRetryDelay().AsDuration()
		}
	}
}

func fromItemError(op string, item *warifuv1.ItemError) *Error {
	e := &Error{Op: op, Code: item.GetCode(), Message: item.GetMessage()}
	var code connect.Code
	if err := code.UnmarshalText([]byte(item.GetCode())); err != nil {
		code = connect.CodeUnknown
	}
	e.setInfo(item.GetInfo(), code)
	return e
}

func (e *Error) setInfo(info *warifuv1.ErrorInfo, code connect.Code) {
	if r := info.GetReason(); r != warifuv1.Reason_REASON_UNSPECIFIED {
		e.Reason = strings.TrimPrefix(r.String(), "REASON_")
	}
	e.Field, e.Limit, e.RequestID = info.GetField(), info.GetLimit(), info.GetRequestId()
	e.NotApplied = info.GetNotApplied()
	if d := info.GetRetryAfter(); d != nil {
		e.RetryAfter = d.AsDuration()
	}
	e.setKind(classify(info.GetReason(), code))
}

// setKind sets the sentinel error that e matches, such as ErrInvalid, and whether to retry.
// Completions are also retried after internal errors and invalid responses, because losing one
// could make its handler run again.
func (e *Error) setKind(retryable bool, kind error) {
	e.kind = kind
	e.retryable = retryable || e.Op == opComplete && (errors.Is(kind, ErrInternal) || errors.Is(kind, ErrReply))
}

// indeterminate reports whether the call failed without a final decision from the server, so that
// it may succeed later.
func (e *Error) indeterminate() bool {
	return errors.Is(e.kind, ErrUnavailable) || errors.Is(e.kind, ErrOverloaded) ||
		errors.Is(e.kind, ErrQuotaExceeded) || errors.Is(e.kind, ErrInternal) || errors.Is(e.kind, ErrReply)
}

var codeTimeout = connect.CodeDeadlineExceeded.String()

// classify maps the server's reason to a sentinel, and reports whether a prompt retry can help.
// Errors without a reason come from the network or a proxy and are classified by code.
func classify(reason warifuv1.Reason, code connect.Code) (retryable bool, kind error) {
	switch reason {
	case warifuv1.Reason_REASON_INVALID_FIELD, warifuv1.Reason_REASON_INVALID_PAGE_TOKEN,
		warifuv1.Reason_REASON_NOT_FOUND, warifuv1.Reason_REASON_ALREADY_EXISTS, warifuv1.Reason_REASON_CONFLICT:
		return false, ErrInvalid // only the admin API returns the last three
	case warifuv1.Reason_REASON_QUOTA_EXCEEDED:
		return false, ErrQuotaExceeded // may last long; the caller has RetryAfter
	case warifuv1.Reason_REASON_UNAUTHENTICATED:
		return false, ErrUnauthenticated
	case warifuv1.Reason_REASON_PERMISSION_DENIED, warifuv1.Reason_REASON_TENANT_SUSPENDED,
		warifuv1.Reason_REASON_PRECONDITION:
		return false, ErrPermissionDenied
	case warifuv1.Reason_REASON_UNKNOWN_CONSUMER:
		return false, ErrUnknownConsumer
	case warifuv1.Reason_REASON_ATTEMPT_ENDED:
		return false, ErrAttemptEnded
	case warifuv1.Reason_REASON_STORE_UNAVAILABLE, warifuv1.Reason_REASON_OUTCOME_UNKNOWN,
		warifuv1.Reason_REASON_SHUTTING_DOWN, warifuv1.Reason_REASON_DEADLINE_EXCEEDED,
		warifuv1.Reason_REASON_CANCELED:
		return true, ErrUnavailable
	case warifuv1.Reason_REASON_CLOCK_SUSPECT, warifuv1.Reason_REASON_RESTORED,
		warifuv1.Reason_REASON_STORE_FULL:
		return false, ErrUnavailable // these conditions outlast a call's retries
	case warifuv1.Reason_REASON_OVERLOADED:
		return true, ErrOverloaded
	case warifuv1.Reason_REASON_INTERNAL:
		return false, ErrInternal
	case warifuv1.Reason_REASON_UNSPECIFIED:
	}
	return classifyCode(code)
}

func classifyCode(code connect.Code) (retryable bool, kind error) {
	switch code {
	case connect.CodeUnavailable, connect.CodeDeadlineExceeded, connect.CodeCanceled, connect.CodeAborted:
		return true, ErrUnavailable
	case connect.CodeResourceExhausted:
		return true, ErrOverloaded
	case connect.CodeUnauthenticated:
		return false, ErrUnauthenticated
	case connect.CodePermissionDenied:
		return false, ErrPermissionDenied
	case connect.CodeInvalidArgument, connect.CodeFailedPrecondition, connect.CodeOutOfRange:
		return false, ErrInvalid
	case connect.CodeInternal:
		// A bare HTTP 400. net/http sends one if a spare connection is first used as its header timeout expires.
		return true, ErrInternal
	case connect.CodeDataLoss:
		return false, ErrInternal
	case connect.CodeUnknown, connect.CodeUnimplemented, connect.CodeNotFound, connect.CodeAlreadyExists:
	}
	return false, ErrReply
}
