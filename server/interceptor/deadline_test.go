package interceptor

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

func isDone(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return true
	default:
		return false
	}
}

// The limit applies to the call's context and to contexts derived from it.
func TestServerMaximumCancelsAWaitingHandler(t *testing.T) {
	t.Parallel()
	waits := map[string]func(ctx context.Context) (context.Context, context.CancelFunc){
		"the call's context": func(ctx context.Context) (context.Context, context.CancelFunc) { return ctx, func() {} },
		"a derived context":  context.WithCancel,
		"a derived context with a longer timeout": func(ctx context.Context) (context.Context, context.CancelFunc) {
			return context.WithTimeout(ctx, time.Hour)
		},
	}
	for name, wait := range waits {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			var callErr error
			_, err := call(t.Context(), func(ctx context.Context, _ connect.Spec, _ connect.ServerStream) error {
				waitCtx, cancel := wait(ctx)
				defer cancel()
				<-waitCtx.Done()
				callErr = ctx.Err()
				return Ended(waitCtx.Err())
			}, RequestID(methodTable(Method{}), time.Now), Deadline(40*time.Second))
			if took := time.Since(start); took != 40*time.Second || !errors.Is(callErr, context.DeadlineExceeded) || reasonOf(err) != warifuv1.Reason_REASON_DEADLINE_EXCEEDED {
				t.Errorf("%s: returned after %v with context error %v and %v, want DeadlineExceeded after 40s", name, took, callErr, err)
			}
		})
	}
}

func TestContextIsCanceledWhenTheCallReturns(t *testing.T) {
	t.Parallel()
	keep := make(chan context.Context, 1)
	_, err := call(t.Context(), func(ctx context.Context, _ connect.Spec, _ connect.ServerStream) error {
		keep <- ctx
		return nil
	}, RequestID(methodTable(Method{}), time.Now), Deadline(time.Minute))
	kept := <-keep
	if err != nil || !errors.Is(kept.Err(), context.Canceled) || !isDone(kept) {
		t.Errorf("call = %v, context error afterwards = %v, want nil and Canceled", err, kept.Err())
	}
}
