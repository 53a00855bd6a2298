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

// Deadline gives every call an end: the caller's, at most longest from now. A
// call whose deadline has passed is refused before its body is read.
func Deadline(timeoutMax time.Duration) connect.ServerInterceptor {
	return func(next connect.ServerFunc) connect.ServerFunc {
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			if err := ctx.Err(); err != nil {
				return Ended(err)
			}
			latest := time.Now().Add(timeoutMax) //nolint:forbidigo // contexts end by the process clock, never by an injected one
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

// lazyDeadline is a context that ends with its parent, at a deadline, or when it is
// stopped: context.WithDeadline, except that the timer, the channel and the
// parent's entry for them are made when somebody first asks for the channel.
// Most calls are answered before anybody does.
type lazyDeadline struct {
	context.Context //nolint:containedctx // it is a context
	deadline        time.Time
	initMu          sync.Mutex
	inner           atomic.Pointer[cancelableContext] // nil until the channel is asked for
	stopped         atomic.Bool
}

// cancelableContext is a context with its cancel function.
type cancelableContext struct {
	context.Context //nolint:containedctx // it is a context
	cancel          context.CancelFunc
}

// Deadline implements context.Context.
func (b *lazyDeadline) Deadline() (time.Time, bool) { return b.deadline, true }

// Done implements context.Context.
func (b *lazyDeadline) Done() <-chan struct{} { return b.ensureTimer().Done() }

// Err implements context.Context.
func (b *lazyDeadline) Err() error {
	if b.inner.Load() == nil && b.Context.Err() == nil && !b.stopped.Load() && time.Until(b.deadline) > 0 { //nolint:forbidigo // as above
		return nil
	}
	return b.ensureTimer().Err() // the first error stays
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
		if b.stopped.Load() { // stop may have looked before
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

// Ended is the fault of a call whose context ended before anything was asked
// of the store.
func Ended(cause error) *fault.Fault {
	if errors.Is(cause, context.DeadlineExceeded) {
		return fault.New(warifuv1.Reason_REASON_DEADLINE_EXCEEDED,
			"the deadline passed before the work started; nothing was applied").WithCause(cause)
	}
	return fault.New(warifuv1.Reason_REASON_CANCELED, "the client canceled the request; nothing was applied").WithCause(cause)
}
