package warifu

import (
	"context"
	"sync"
	"time"

	"github.com/warifu/warifu/internal/deadline"
	"github.com/warifu/warifu/internal/shutdown"
)

// deadlineSlack is how early a timer may fire so that calls with nearly equal deadlines can share
// it. A call never gets a timer set later than its deadline, because Do must stop sending a
// completion when the lease expires.
const deadlineSlack = 20 * time.Millisecond

// deadlines lets concurrent completions share one timer. Calling context.WithDeadline for each of
// them would take a tenth of the client's CPU time.
type deadlines struct {
	mu     sync.Mutex
	latest *sharedTimer
}

type sharedTimer struct {
	*deadline.Context
	at       time.Time
	shutdown *shutdown.Deadline // may be nil
	users    int
}

// detachedContext has the values of one context, and ends only at a shared deadline.
type detachedContext struct {
	*sharedTimer
	values context.Context //nolint:containedctx // this type implements context.Context
}

func (d *detachedContext) Value(key any) any {
	// context.Cause calls Value to find the context whose cancellation it should report. Ask the
	// timer's context first, or Cause would report on the caller's context instead.
	if v := d.sharedTimer.Value(key); v != nil {
		return v
	}
	return d.values.Value(key)
}

// detach returns a context that has the values of ctx but ignores its cancellation, and ends at or
// just before the deadline. It also ends with a shutdown that ctx carries. The caller must call
// d.release when it is done with that context.
func (d *deadlines) detach(ctx context.Context, at time.Time) *detachedContext {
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
	return &detachedContext{t, ctx}
}

func (d *deadlines) release(ctx *detachedContext) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if ctx.users--; ctx.users == 0 && ctx.sharedTimer != d.latest {
		ctx.Cancel()
	}
}

// retire stops sharing the latest timer. The caller holds mu.
func (d *deadlines) retire() {
	if d.latest != nil && d.latest.users == 0 {
		d.latest.Cancel()
	}
	d.latest = nil
}

func (d *deadlines) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.retire()
}

// uninterrupted reports whether ctx is certain not to end within d.
func uninterrupted(ctx context.Context, d time.Duration) bool {
	if detached, ok := ctx.(*detachedContext); ok {
		return time.Until(detached.at) > d && !detached.shutdown.IsSet()
	}
	return ctx.Done() == nil
}
