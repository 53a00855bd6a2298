// Package shutdown limits the calls that outlive their caller's cancellation, such as sending a
// completion, when the process is about to be killed.
package shutdown

import (
	"context"
	"sync/atomic"
	"time"
)

// Deadline is a context that ends at a time that is set later. It has no values.
type Deadline struct {
	context.Context //nolint:containedctx // implements context.Context
	cancel          context.CancelFunc
	set             atomic.Bool
}

// NewDeadline returns a Deadline that is not set.
func NewDeadline() *Deadline {
	d := &Deadline{}
	d.Context, d.cancel = context.WithCancel(context.Background()) //nolint:gosec // it holds nothing until Set starts a timer
	return d
}

// Set ends d after the timeout, unless stop is called first.
func (d *Deadline) Set(timeout time.Duration) (stop func() bool) {
	d.set.Store(true)
	return time.AfterFunc(timeout, d.cancel).Stop
}

// IsSet reports whether the shutdown has begun. A nil Deadline is never set.
func (d *Deadline) IsSet() bool { return d != nil && d.set.Load() }

// Parent returns a context that ends with d. For a nil Deadline, it never ends.
func (d *Deadline) Parent() context.Context {
	if d == nil {
		return context.Background()
	}
	return d.Context
}

// Detach returns a context with the values of ctx that ends only with d or after the timeout.
func (d *Deadline) Detach(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	if !d.IsSet() && timeout <= Notice {
		return context.WithTimeout(context.WithoutCancel(ctx), timeout)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	stop := context.AfterFunc(d.Parent(), cancel)
	return ctx, func() { stop(); cancel() }
}

// Notice is the usual minimum for [Deadline.Set]. A shorter call that starts before then does not
// watch the deadline.
const Notice = 25 * time.Second

type contextKey struct{}

// NewContext returns a context that carries d.
func NewContext(ctx context.Context, d *Deadline) context.Context {
	return context.WithValue(ctx, contextKey{}, d)
}

// FromContext returns the Deadline in ctx, or nil.
func FromContext(ctx context.Context) *Deadline {
	d, _ := ctx.Value(contextKey{}).(*Deadline)
	return d
}
