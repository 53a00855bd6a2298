// Package deadline provides a context whose timer starts only when someone waits on it. Most calls
// finish without that, and a timer is a large part of a small call's cost.
package deadline

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// Context behaves like the result of context.WithDeadline.
type Context struct {
	parent   context.Context //nolint:containedctx // implements context.Context
	at       time.Time
	once     sync.Once
	timer    atomic.Pointer[timer] // nil until it is needed
	canceled atomic.Bool
}

type timer struct {
	context.Context //nolint:containedctx // implements context.Context
	cancel          context.CancelFunc
}

// At returns a Context that ends at the given time, or with its parent. The caller must cancel it.
func At(parent context.Context, at time.Time) *Context {
	if earlier, ok := parent.Deadline(); ok && earlier.Before(at) {
		at = earlier
	}
	return &Context{parent: parent, at: at}
}

// Deadline implements context.Context.
func (c *Context) Deadline() (time.Time, bool) { return c.at, true }

// Done implements context.Context.
func (c *Context) Done() <-chan struct{} { return c.start().Done() }

// Err implements context.Context.
func (c *Context) Err() error {
	if c.timer.Load() == nil && !c.canceled.Load() && c.parent.Err() == nil && time.Until(c.at) > 0 { //nolint:forbidigo // context deadlines use the real clock
		return nil
	}
	return c.start().Err() // the timer's context makes later calls return the same error
}

// Value implements context.Context. Package context finds the timer through it, to report the cause
// and to cancel children without a goroutine.
func (c *Context) Value(key any) any {
	if t := c.timer.Load(); t != nil {
		return t.Value(key)
	}
	return c.parent.Value(key)
}

// Cancel ends the context and releases its timer.
func (c *Context) Cancel() {
	c.canceled.Store(true)
	if t := c.timer.Load(); t != nil {
		t.cancel()
	}
}

func (c *Context) start() *timer {
	c.once.Do(func() {
		t := &timer{}
		t.Context, t.cancel = context.WithDeadline(c.parent, c.at)
		c.timer.Store(t)
		if c.canceled.Load() { // Cancel may have run before t was stored
			t.cancel()
		}
	})
	return c.timer.Load()
}
