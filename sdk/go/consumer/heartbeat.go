package consumer

import (
	"sync"
	"time"
)

// startHeartbeat calls fn at every interval, or never if the interval is 0. Callers use it to keep
// the broker from redelivering a message. The returned function stops the calls and waits for one
// in progress, because a late keep-alive could undo the message's release to the broker.
func startHeartbeat(interval time.Duration, fn func()) (stop func()) {
	if interval <= 0 {
		return func() {}
	}
	// Start with a timer, not a goroutine, because most messages finish within the first interval.
	stopped := make(chan struct{})
	var beating sync.WaitGroup
	beating.Add(1)
	first := time.AfterFunc(interval, func() {
		defer beating.Done()
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		for !isClosed(stopped) {
			fn()
			select {
			case <-ticker.C:
			case <-stopped:
			}
		}
	})
	return func() {
		if !first.Stop() {
			close(stopped)
			beating.Wait()
		}
	}
}
