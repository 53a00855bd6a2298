package arbiter

import (
	"context"
	"fmt"
	"runtime/debug"

	"github.com/warifu/warifu/storage"
)

var inlineContext = storage.AllowInline(context.Background())

// A lane is a queue of calls, which sender goroutines pass to the store in batches. When the lane
// is idle, a caller can instead send its call "inline", on its own goroutine. That saves two
// goroutine handoffs, but the call may not return promptly when its context is canceled.

// beginInline reports whether c may be sent inline, and if so counts the caller as a sender.
func (l *lane[Q, A]) beginInline(c *call[Q, A]) bool {
	if !storage.InlineAllowed(c.ctx) {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.state != laneOpen || l.mu.sending > 0 || l.queued() || l.mu.following {
		return false
	}
	l.mu.inline, c.sent = true, true
	l.startSending(l.inlineBatch)
	return true
}

// sendInline processes c as one batch, and queues any items that need another try.
func (l *lane[Q, A]) sendInline(c *call[Q, A]) {
	defer func() {
		// A panic may leave the store inconsistent, so it must crash the process, as it would on a
		// sender goroutine. Raise it on a new goroutine, where the RPC interceptors cannot recover
		// it.
		if p := recover(); p != nil {
			go panic(fmt.Sprintf("%v\n\n%s", p, debug.Stack()))
			select {}
		}
	}()
	b := l.inlineBatch
	b.add(c)
	b.groupByKey()
	l.pass(inlineContext, b, l.inlineWork)

	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.retries = append(l.mu.retries, b.calls...)
	l.mu.inline = false
	l.stopSending(b)
	b.reset()
	if l.queued() {
		l.workReady.Signal()
	}
}
