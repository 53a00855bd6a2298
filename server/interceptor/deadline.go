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
			bounded := &lazyDeadline{}
			if call := CallFrom(ctx); call != nil {
				bounded = &call.deadlineCtx
			}
			bounded.Context, bounded.deadline = ctx, latest
			defer bounded.stop()
			return next(bounded, spec, stream)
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
func (d *lazyDeadline) Deadline() (time.Time, bool) { return d.deadline, true }

// Done implements context.Context.
func (d *lazyDeadline) Done() <-chan struct{} { return d.ensureTimer().Done() }

// Err implements context.Context.
func (d *lazyDeadline) Err() error {
	if d.inner.Load() == nil && d.Context.Err() == nil && !d.stopped.Load() && time.Until(d.deadline) > 0 { //nolint:forbidigo // context deadlines use the real clock
		return nil
	}
	return d.ensureTimer().Err() // the real context makes later calls return the same error
}

func (d *lazyDeadline) ensureTimer() *cancelableContext {
	if t := d.inner.Load(); t != nil {
		return t
	}
	d.initMu.Lock()
	defer d.initMu.Unlock()
	t := d.inner.Load()
	if t == nil {
		t = &cancelableContext{}
		t.Context, t.cancel = context.WithDeadline(d.Context, d.deadline)
		d.inner.Store(t)
		if d.stopped.Load() { // a concurrent call to stop may have run before t was stored
			t.cancel()
		}
	}
	return t
}

func (d *lazyDeadline) stop() {
	d.stopped.Store(true)
	if t := d.inner.Load(); t != nil {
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
