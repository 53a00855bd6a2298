package interceptor

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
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
			b := &lazyDeadline{}
			if call := CallFrom(ctx); call != nil {
				b = &call.deadlineCtx
			}
			b.Context, b.deadline = ctx, latest
			defer b.stop()
			return next(b, spec, stream)
		}
	}
}

// lazyDeadline behaves like context.WithDeadline, but creates its timer and channel only when they
// are needed. Most RPCs finish without calling Done.
type lazyDeadline struct {
	context.Context //nolint:containedctx // implements context.Context
	deadline        time.Time
	initMu          sync.Mutex
	inner           atomic.Pointer[cancelableContext] // nil until ensureTimer runs
	stopped         atomic.Bool
}

type cancelableContext struct {
	context.Context //nolint:containedctx // implements context.Context
	cancel          context.CancelFunc
}

// Deadline implements context.Context.
func (b *lazyDeadline) Deadline() (time.Time, bool) { return b.deadline, true }

// Done implements context.Context.
func (b *lazyDeadline) Done() <-chan struct{} { return b.ensureTimer().Done() }

// Err implements context.Context.
func (b *lazyDeadline) Err() error {
	if b.inner.Load() == nil && b.Context.Err() == nil && !b.stopped.Load() && time.Until(b.deadline) > 0 { //nolint:forbidigo // context deadlines use the real clock
		return nil
	}
	return b.ensureTimer().Err() // keeps returning the first error
}

func (b *lazyDeadline) ensureTimer() *cancelableContext {
	if t := b.inner.Load(); t != nil {
		return t
	}
	b.initMu.Lock()
	defer b.initMu.Unlock()
	t := b.inner.Load()
	if t == nil {
		t = &cancelableContext{}
		t.Context, t.cancel = context.WithDeadline(b.Context, b.deadline)
		b.inner.Store(t)
		if b.stopped.Load() { // a concurrent stop may have missed t
			t.cancel()
		}
	}
	return t
}

func (b *lazyDeadline) stop() {
	b.stopped.Store(true)
	if t := b.inner.Load(); t != nil {
		t.cancel()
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
