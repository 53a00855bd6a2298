package transport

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

// FromRPC classifies the error of a whole request.
func FromRPC(op string, err error) *Failure {
	f := &Failure{Op: op, Cause: err}
	ce, ok := errors.AsType[*connect.Error](err)
	if !ok {
		f.setKind(false, InvalidReply) // a transport failure is always a *connect.Error, so this must be an invalid response
		return f
	}
	f.Code, f.Message, f.Cause = ce.Code().String(), ce.Message(), ce.Unwrap()
	info := &warifuv1.ErrorInfo{}
	for _, d := range ce.Details() {
		readDetail(f, info, d)
	}
	f.setInfo(info, ce.Code())
	if f.Kind == InvalidReply && connectionLost(err) {
		f.setKind(true, Unavailable)
	}
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		f.NotApplied = true // nothing was sent
	}
	return f
}

// connectionLost reports whether the connection broke mid-response, as in a server crash. The
// response is then lost rather than invalid.
func connectionLost(err error) bool {
	_, network := errors.AsType[net.Error](err)
	return network || errors.Is(err, io.ErrUnexpectedEOF)
}

// readDetail decodes one error detail into f or info. It ignores unknown and corrupt details.
func readDetail(f *Failure, info *warifuv1.ErrorInfo, d *connect.ErrorDetail) {
	switch d.Type[strings.LastIndexByte(d.Type, '/')+1:] {
	case "warifu.v1.ErrorInfo":
		if proto.Unmarshal(d.Value, info) != nil {
			proto.Reset(info)
		}
	case "google.rpc.RetryInfo":
		var r errdetails.RetryInfo
		if proto.Unmarshal(d.Value, &r) == nil {
			f.RetryAfter = r.GetRetryDelay().AsDuration()
		}
	}
}

// FromItem classifies the error of one item of a batch. It returns nil for a nil item.
func FromItem(op string, item *warifuv1.ItemError) *Failure {
	if item == nil {
		return nil
	}
	f := &Failure{Op: op, Code: item.GetCode(), Message: item.GetMessage()}
	var code connect.Code
	if err := code.UnmarshalText([]byte(item.GetCode())); err != nil {
		code = connect.CodeUnknown
	}
	f.setInfo(item.GetInfo(), code)
	return f
}

func (f *Failure) setInfo(info *warifuv1.ErrorInfo, code connect.Code) {
	if r := info.GetReason(); r != warifuv1.Reason_REASON_UNSPECIFIED {
		f.Reason = strings.TrimPrefix(r.String(), "REASON_")
	}
	f.Field, f.Limit, f.RequestID = info.GetField(), info.GetLimit(), info.GetRequestId()
	f.NotApplied = info.GetNotApplied()
	if d := info.GetRetryAfter(); d != nil {
		f.RetryAfter = d.AsDuration()
	}
	f.setKind(classify(info.GetReason(), code))
}

// setKind sets the kind, and whether to retry. Completions are also retried after internal errors
// and invalid responses, because losing one could make its handler run again.
func (f *Failure) setKind(retryable bool, kind Kind) {
	f.Kind = kind
	f.Retryable = retryable || f.Op == OpComplete && (kind == Internal || kind == InvalidReply)
}

// classify maps the server's reason to a kind, and reports whether a prompt retry can help.
// Errors without a reason come from the network or a proxy and are classified by code.
func classify(reason warifuv1.Reason, code connect.Code) (retryable bool, kind Kind) {
	switch reason {
	case warifuv1.Reason_REASON_INVALID_FIELD, warifuv1.Reason_REASON_INVALID_PAGE_TOKEN,
		warifuv1.Reason_REASON_NOT_FOUND, warifuv1.Reason_REASON_ALREADY_EXISTS, warifuv1.Reason_REASON_CONFLICT:
		return false, Invalid // only the admin API returns the last three
	case warifuv1.Reason_REASON_QUOTA_EXCEEDED:
		return false, QuotaExceeded // may last long; the caller has RetryAfter
	case warifuv1.Reason_REASON_UNAUTHENTICATED:
		return false, Unauthenticated
	case warifuv1.Reason_REASON_PERMISSION_DENIED, warifuv1.Reason_REASON_TENANT_SUSPENDED,
		warifuv1.Reason_REASON_PRECONDITION:
		return false, PermissionDenied
	case warifuv1.Reason_REASON_UNKNOWN_CONSUMER:
		return false, UnknownConsumer
	case warifuv1.Reason_REASON_ATTEMPT_ENDED:
		return false, AttemptEnded
	case warifuv1.Reason_REASON_STORE_UNAVAILABLE, warifuv1.Reason_REASON_OUTCOME_UNKNOWN,
		warifuv1.Reason_REASON_SHUTTING_DOWN, warifuv1.Reason_REASON_DEADLINE_EXCEEDED,
		warifuv1.Reason_REASON_CANCELED:
		return true, Unavailable
	case warifuv1.Reason_REASON_CLOCK_SUSPECT, warifuv1.Reason_REASON_RESTORED,
		warifuv1.Reason_REASON_STORE_FULL:
		return false, Unavailable // these conditions outlast a call's retries
	case warifuv1.Reason_REASON_OVERLOADED:
		return true, Overloaded
	case warifuv1.Reason_REASON_INTERNAL:
		return false, Internal
	case warifuv1.Reason_REASON_UNSPECIFIED:
	}
	return classifyCode(code)
}

func classifyCode(code connect.Code) (retryable bool, kind Kind) {
	switch code {
	case connect.CodeUnavailable, connect.CodeDeadlineExceeded, connect.CodeCanceled, connect.CodeAborted:
		return true, Unavailable
	case connect.CodeResourceExhausted:
		return true, Overloaded
	case connect.CodeUnauthenticated:
		return false, Unauthenticated
	case connect.CodePermissionDenied:
		return false, PermissionDenied
	case connect.CodeInvalidArgument, connect.CodeFailedPrecondition, connect.CodeOutOfRange:
		return false, Invalid
	case connect.CodeInternal:
		// A bare HTTP 400. net/http sends one if a spare connection is first used as its header timeout expires.
		return true, Internal
	case connect.CodeDataLoss:
		return false, Internal
	case connect.CodeUnknown, connect.CodeUnimplemented, connect.CodeNotFound, connect.CodeAlreadyExists:
	}
	return false, InvalidReply
}
