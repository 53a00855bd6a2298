package interceptor

import (
	"context"
	"errors"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/shared/deadline"
	"github.com/warifu/warifu/server/fault"
)

// Deadline caps each call's timeout at timeoutMax. A call that has already expired is rejected
// before its body is read.
func Deadline(timeoutMax time.Duration) connect.ServerInterceptor {
	return func(next connect.ServerFunc) connect.ServerFunc {
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			if err := ctx.Err(); err != nil {
				return Ended(err)
			}
			latest := time.Now().Add(timeoutMax) //nolint:forbidigo // context deadlines use the real clock
			if end, has := ctx.Deadline(); has && !end.After(latest) {
				return next(ctx, spec, stream)
			}
			bounded := deadline.At(ctx, latest)
			defer bounded.Cancel()
			return next(bounded, spec, stream)
		}
	}
}

// Ended returns the API error for a call that timed out or was canceled before it used the store.
func Ended(cause error) *fault.Fault {
	if errors.Is(cause, context.DeadlineExceeded) {
		return fault.New(warifuv1.Reason_REASON_DEADLINE_EXCEEDED,
			"the deadline passed before the work started; nothing was applied").WithCause(cause)
	}
	return fault.New(warifuv1.Reason_REASON_CANCELED, "the client canceled the request; nothing was applied").WithCause(cause)
}
