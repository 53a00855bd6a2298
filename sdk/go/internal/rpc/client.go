package rpc

import (
	"context"
	"time"

	"google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/genproto/googleapis/rpc/status"

	"github.com/warifu/warifu/sdk/go/internal/idem"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// Failure is the error of one attempt of a client's call.
type Failure struct {
	Status   *status.Status
	Replayed bool // the server has stored this error
	Broken   bool // the response was cut off or unreadable
}

// Invoke repeats attempt until it returns nil, its failure is final or retry gives up.
func Invoke(ctx context.Context, retry idem.Retry, attempt func(ctx context.Context) *Failure) {
	for sent := 1; ; sent++ {
		failure := attemptWithin(ctx, retry.AttemptTimeout, attempt)
		if failure == nil {
			return
		}
		after, transient := failure.isTransient()
		delay, again := retry.Next(ctx, sent, after)
		if !transient || !again || backoff.Sleep(ctx, delay) != nil {
			return
		}
	}
}

func attemptWithin(ctx context.Context, timeout time.Duration, attempt func(ctx context.Context) *Failure) *Failure {
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	return attempt(ctx)
}

// isTransient reports whether a retry may succeed, and the delay that the server asked for.
func (f *Failure) isTransient() (after time.Duration, transient bool) {
	if f.Replayed {
		return 0, false
	}
	var info errdetails.RetryInfo
	for _, detail := range f.Status.GetDetails() {
		if detail.UnmarshalTo(&info) == nil {
			break
		}
	}
	after = info.GetRetryDelay().AsDuration()
	switch code.Code(f.Status.GetCode()) {
	case code.Code_UNAVAILABLE, code.Code_DEADLINE_EXCEEDED, code.Code_RESOURCE_EXHAUSTED:
		return after, true
	case code.Code_ABORTED: // without RetryInfo, the caller must first read the state again
		return after, info.GetRetryDelay() != nil
	default:
		return after, f.Broken
	}
}
