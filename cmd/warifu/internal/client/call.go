package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"syscall"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

const (
	callAttemptsMax  = 3
	pacedAttemptsMax = 10
	// retryDelay doubles after each retry. A server can request more, up to retryAfterMax.
	retryDelay    = 200 * time.Millisecond
	retryAfterMax = 2 * time.Second
)

// ErrOldServer explains every call or field that the server does not know.
var ErrOldServer = errors.New("this command needs a newer Warifu server; check the URL, and upgrade all servers before the clients")

// Call sends a request and retries it while the server is unavailable. Use it for reads, and for
// writes that carry a change ID, by which the server deduplicates them. Its error has an exit code.
func Call[Q, A any](ctx context.Context, f *Flags, do func(context.Context, *Q) (*A, error), request *Q) (*A, error) {
	return callWithRetry(ctx, f, do, request, func(error) bool { return true })
}

// CallOnce is like Call for a write without a change ID. It retries only if nothing was applied.
func CallOnce[Q, A any](ctx context.Context, f *Flags, do func(context.Context, *Q) (*A, error), request *Q) (*A, error) {
	return callWithRetry(ctx, f, do, request, notApplied)
}

// CallPaced is like Call, but also waits for the tenant's rate limit. Use it for one of many requests
// in a row, which could otherwise never get past a low limit.
func CallPaced[Q, A any](ctx context.Context, f *Flags, do func(context.Context, *Q) (*A, error), request *Q) (*A, error) {
	for try := 1; ; try++ {
		resp, err := Call(ctx, f, do, request)
		if exit.CodeOf(err) != exit.Quota || try == pacedAttemptsMax || backoff.Sleep(ctx, max(retryDelay, retryAfter(err))) != nil {
			return resp, err
		}
	}
}

func callWithRetry[Q, A any](
	ctx context.Context, f *Flags, do func(context.Context, *Q) (*A, error), request *Q, safeToRetry func(error) bool,
) (*A, error) {
	delay := retryDelay
	for try := 1; ; try++ {
		resp, err := do(ctx, request)
		if err == nil {
			return resp, nil
		}
		if try == callAttemptsMax || !isTransient(err) || !safeToRetry(err) || backoff.Sleep(ctx, max(delay, retryAfter(err))) != nil {
			return nil, f.WrapError(err)
		}
		delay *= 2
	}
}

// codeOf treats a broken connection as UNAVAILABLE. Connect reports it as CANCELED.
func codeOf(err error) connect.Code {
	if IsAny(err, syscall.ECONNRESET, syscall.EPIPE) {
		return connect.CodeUnavailable
	}
	return connect.CodeOf(err)
}

func isTransient(err error) bool {
	switch codeOf(err) {
	case connect.CodeUnavailable, connect.CodeDeadlineExceeded:
		return true
	case connect.CodeResourceExhausted:
		return errorInfo(err).GetReason() == warifuv1.Reason_REASON_OVERLOADED
	default:
		return false
	}
}

// notApplied reports whether err guarantees that nothing was changed.
func notApplied(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		return true // nothing was sent
	}
	return errorInfo(err).GetNotApplied()
}

func retryAfter(err error) time.Duration {
	return min(errorInfo(err).GetRetryAfter().AsDuration(), retryAfterMax)
}

// errorInfo returns the ErrorInfo detail of a Warifu error, or an empty one for other errors.
func errorInfo(err error) *warifuv1.ErrorInfo {
	info := &warifuv1.ErrorInfo{}
	failed, ok := errors.AsType[*connect.Error](err)
	if !ok {
		return info
	}
	for _, d := range failed.Details() {
		if d.Type != string(info.ProtoReflect().Descriptor().FullName()) {
			continue
		}
		if proto.Unmarshal(d.Value, info) != nil {
			proto.Reset(info)
		}
	}
	return info
}

// WrapError adds an exit code to the error of a call, and the server's URL if the
// server failed.
func (f *Flags) WrapError(err error) error { return f.withExitCode(err, errorInfo(err)) }

// WrapItemError is WrapError for the error of one item of a request.
func (f *Flags) WrapItemError(item *warifuv1.ItemError) error {
	var code connect.Code
	if code.UnmarshalText([]byte(item.GetCode())) != nil {
		code = connect.CodeUnknown
	}
	return f.withExitCode(connect.NewError(code, item.GetMessage()), item.GetInfo())
}

func (f *Flags) withExitCode(err error, info *warifuv1.ErrorInfo) error {
	switch info.GetReason() { //nolint:exhaustive // other reasons are mapped by their Connect code below
	case warifuv1.Reason_REASON_NOT_FOUND:
		return exit.With(exit.NotFound, err)
	case warifuv1.Reason_REASON_CONFLICT, warifuv1.Reason_REASON_ALREADY_EXISTS:
		return exit.With(exit.Conflict, err)
	case warifuv1.Reason_REASON_QUOTA_EXCEEDED:
		return exit.With(exit.Quota, err)
	case warifuv1.Reason_REASON_PRECONDITION, warifuv1.Reason_REASON_TENANT_SUSPENDED:
		return exit.With(exit.Precondition, err)
	case warifuv1.Reason_REASON_INTERNAL:
		return exit.With(exit.Failed, fmt.Errorf("%s: %w (request %s)", f.Server(), err, info.GetRequestId()))
	}
	switch codeOf(err) {
	case connect.CodeUnavailable, connect.CodeDeadlineExceeded, connect.CodeResourceExhausted:
		return exit.With(exit.Unavailable, fmt.Errorf("%s: %w", f.Server(), err))
	case connect.CodeUnauthenticated, connect.CodePermissionDenied:
		return exit.With(exit.Denied, err)
	case connect.CodeInvalidArgument, connect.CodeNotFound:
		return exit.With(exit.Usage, err)
	case connect.CodeUnimplemented:
		return exit.With(exit.Failed, fmt.Errorf("%s: %w: %w", f.Server(), err, ErrOldServer))
	default:
		return exit.With(exit.Failed, fmt.Errorf("%s: %w", f.Server(), err))
	}
}

// IsAny reports whether err matches any of targets.
func IsAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(t error) bool { return errors.Is(err, t) })
}
