package consumer

import (
	"sync"
	"time"
)

// heartbeat repeats a call that keeps a message or a lease alive. It has a goroutine only during a call,
// because thousands of messages can wait. Its zero value is ready to start.
type heartbeat struct {
	mu      sync.Mutex
	timer   *time.Timer    // nil once stopped
	beating sync.WaitGroup // counts the call that stop waits for
}

// start calls fn at every interval, or never if the interval is 0.
func (h *heartbeat) start(interval time.Duration, fn func()) {
	if interval <= 0 {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.timer = time.AfterFunc(interval, func() {
		next := time.Now().Add(interval)
		fn()
		h.mu.Lock()
		defer h.mu.Unlock()
		if h.timer == nil {
			h.beating.Done()
			return
		}
		h.timer.Reset(time.Until(next))
	})
}

// stop waits for a call in progress, because a late keep-alive could undo the message's release to the broker.
func (h *heartbeat) stop() {
	h.mu.Lock()
	if h.timer != nil && !h.timer.Stop() {
		h.beating.Add(1)
	}
	h.timer = nil
	h.mu.Unlock()
	h.beating.Wait()
}
