package simulation

import (
	"runtime"
	"runtime/debug"
	"testing"
)

// tuneRuntime sets up the Go runtime for many short goroutines, until the test ends.
func tuneRuntime(t *testing.T) {
	t.Helper()
	// Few goroutines run at each instant, so more threads only add wake-ups.
	threads, gcPercent := runtime.GOMAXPROCS(1), debug.SetGCPercent(400)
	// A new goroutine starts with the average stack size at the latest collection. One deep stack
	// raises that average, so that each request does not have to grow its stacks several times.
	deep, done := make(chan struct{}), make(chan struct{})
	go descend(128, func() {
		close(deep)
		<-done
	})
	<-deep
	t.Cleanup(func() {
		close(done)
		runtime.GOMAXPROCS(threads)
		debug.SetGCPercent(gcPercent)
	})
}

// descend calls f below the given number of large stack frames.
func descend(frames int, f func()) byte {
	var frame [32 << 10]byte
	if frames == 0 {
		f()
		return 0
	}
	frame[frames] = descend(frames-1, f)
	return frame[frames/2]
}
