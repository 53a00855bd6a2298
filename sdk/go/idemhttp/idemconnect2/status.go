package idemconnect2

import (
	"context"
	"errors"
	"os"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/genproto/googleapis/rpc/status"
)

// handlerStatus returns what connect-go sends for a handler's error. It hides another server's errors.
func handlerStatus(err error) *status.Status {
	if isRemote(err) {
		return &status.Status{Code: int32(code.Code_INTERNAL)}
	}
	return statusOf(err)
}

func isRemote(err error) bool {
	coded, ok := errors.AsType[*connect.Error](err)
	return ok && coded.IsRemote()
}

// statusOf returns nil for a nil error.
func statusOf(err error) *status.Status {
	coded, ok := errors.AsType[*connect.Error](err)
	switch {
	case err == nil:
		return nil
	case ok:
		s := &status.Status{Code: int32(coded.Code()), Message: coded.Message()} //nolint:gosec // gRPC converts it the same way
		for _, detail := range coded.Details() {
			s.Details = append(s.Details, connectproto.ErrorDetailToAny(detail))
		}
		return s
	case errors.Is(err, context.Canceled):
		return &status.Status{Code: int32(code.Code_CANCELLED)}
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return &status.Status{Code: int32(code.Code_DEADLINE_EXCEEDED)}
	}
	return &status.Status{Code: int32(code.Code_UNKNOWN)}
}

// errorOf returns nil for a nil status.
func errorOf(s *status.Status) error {
	if s == nil {
		return nil
	}
	failure := connect.NewError(connect.Code(s.GetCode()), s.GetMessage()) //nolint:gosec // see statusOf
	for _, packed := range s.GetDetails() {
		failure = failure.WithDetail(&connect.ErrorDetail{Type: string(packed.MessageName()), Value: packed.GetValue()})
	}
	return failure
}
