package consumer

import (
	"sync"
	"time"
)

// startHeartbeat calls beat at every interval, or never if the interval is 0. stop waits for a
// running beat, because a late keep-alive could take back a released message.
func startHeartbeat(interval time.Duration, beat func()) (stop func()) {
	if interval <= 0 {
		return func() {}
	}
	// Most messages finish before the first beat, so they need no goroutine.
	stopped := make(chan struct{})
	var beating sync.WaitGroup
	beating.Add(1)
	first := time.AfterFunc(interval, func() {
		defer beating.Done()
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		for !isClosed(stopped) {
			beat()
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
