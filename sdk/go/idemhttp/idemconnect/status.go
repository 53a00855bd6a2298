package idemconnect

import (
	"context"
	"errors"
	"net/http"
	"os"

	"connectrpc.com/connect"
	"google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/types/known/anypb"
)

// asError gives err the code that connect-go would send.
func asError(err error) *connect.Error {
	if coded, ok := errors.AsType[*connect.Error](err); ok {
		return coded
	}
	switch {
	case errors.Is(err, context.Canceled):
		return connect.NewError(connect.CodeCanceled, err)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return connect.NewError(connect.CodeDeadlineExceeded, err)
	}
	return connect.NewError(connect.CodeUnknown, err)
}

// metaOf reads a copy, because Meta writes to an error without metadata, which calls may share.
func metaOf(err *connect.Error) http.Header {
	own := *err
	return own.Meta()
}

func statusOf(err *connect.Error) *status.Status {
	s := &status.Status{Code: int32(err.Code()), Message: err.Message()} //nolint:gosec // gRPC converts it the same way
	for _, detail := range err.Details() {
		s.Details = append(s.Details, &anypb.Any{TypeUrl: "type.googleapis.com/" + detail.Type(), Value: detail.Bytes()})
	}
	return s
}

// errorOf returns nil for a nil status.
func errorOf(s *status.Status) error {
	if s == nil {
		return nil
	}
	failure := connect.NewError(connect.Code(s.GetCode()), errors.New(s.GetMessage())) //nolint:gosec // see statusOf
	for _, packed := range s.GetDetails() {
		if detail, err := connect.NewErrorDetail(packed); err == nil { // it cannot fail for an Any
			failure.AddDetail(detail)
		}
	}
	return failure
}
