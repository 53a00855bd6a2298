package consumer

import (
	"sync"
	"time"
)

// heartbeat repeats a call that keeps a message or a lease alive. Its zero value is ready to start.
type heartbeat struct {
	first   *time.Timer
	beating sync.WaitGroup
	once    sync.Once
	stopped chan struct{}
}

// start calls fn at every interval, or never if the interval is 0. It begins with a timer, not a
// goroutine, because most messages finish within the first interval.
func (h *heartbeat) start(interval time.Duration, fn func()) {
	if interval <= 0 {
		return
	}
	h.beating.Add(1)
	h.first = time.AfterFunc(interval, func() {
		defer h.beating.Done()
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		for stopped := h.stopSignal(); !isClosed(stopped); {
			fn()
			select {
			case <-ticker.C:
			case <-stopped:
			}
		}
	})
}

func (h *heartbeat) stopSignal() chan struct{} {
	h.once.Do(func() { h.stopped = make(chan struct{}) })
	return h.stopped
}

// stop waits for a call in progress, because a late keep-alive could undo the message's release to the broker.
func (h *heartbeat) stop() {
	if h.first != nil && !h.first.Stop() {
		close(h.stopSignal())
		h.beating.Wait()
	}
}
