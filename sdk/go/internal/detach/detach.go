// Package detach makes contexts that outlive their caller's, so that a completion is still sent after
// a cancellation.
package detach

import (
	"context"
	"sync"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/deadline"
	"github.com/warifu/warifu/sdk/go/shared/shutdown"
)

// deadlineSlack is how early a timer may fire so that calls with nearly equal deadlines can share
// it. A call never gets a timer set later than its deadline, because Do must stop sending a
// completion when the lease expires.
const deadlineSlack = 20 * time.Millisecond

// Deadlines lets concurrent completions share one timer. Calling context.WithDeadline for each of
// them would take a tenth of the client's CPU time.
type Deadlines struct {
	mu     sync.Mutex
	latest *sharedTimer
}

type sharedTimer struct {
	*deadline.Context
	at       time.Time
	shutdown *shutdown.Deadline // may be nil
	users    int
}

// Context has the values of one context, and ends only at a shared deadline.
type Context struct {
	*sharedTimer
	values context.Context //nolint:containedctx // this type implements context.Context
}

// Value implements context.Context.
func (d *Context) Value(key any) any {
	// context.Cause calls Value to find the context whose cancellation it should report. Ask the
	// timer's context first, or Cause would report on the caller's context instead.
	if v := d.sharedTimer.Value(key); v != nil {
		return v
	}
	return d.values.Value(key)
}

// Detach returns a context that has the values of ctx but ignores its cancellation, and ends at or
// just before the deadline. It also ends with a shutdown that ctx carries. The caller must call
// d.Release when it is done with that context.
func (d *Deadlines) Detach(ctx context.Context, at time.Time) *Context {
	limit := shutdown.FromContext(ctx)
	d.mu.Lock()
	defer d.mu.Unlock()
	t := d.latest
	if t == nil || t.shutdown != limit || t.at.After(at) || at.Sub(t.at) > deadlineSlack {
		d.retire()
		t = &sharedTimer{Context: deadline.At(limit.Parent(), at), at: at, shutdown: limit}
		d.latest = t
	}
	t.users++
	return &Context{t, ctx}
}

// Release ends the use of a context.
func (d *Deadlines) Release(ctx *Context) {
	d.mu.Lock()
	defer d.mu.Unlock()
	ctx.users--
	if ctx.users == 0 && ctx.sharedTimer != d.latest {
		ctx.Cancel()
	}
}

// retire stops sharing the latest timer. The caller holds mu.
func (d *Deadlines) retire() {
	if d.latest != nil && d.latest.users == 0 {
		d.latest.Cancel()
	}
	d.latest = nil
}

// Close stops the timer that is kept for sharing.
func (d *Deadlines) Close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.retire()
}

// Uninterrupted reports whether ctx is certain not to end within d.
func Uninterrupted(ctx context.Context, d time.Duration) bool {
	if detached, ok := ctx.(*Context); ok {
		return time.Until(detached.at) > d && !detached.shutdown.IsSet()
	}
	return ctx.Done() == nil
}
