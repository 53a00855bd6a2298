package idemhttp

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// errInterrupted wraps ErrAbortHandler, which is how idemgin recognizes it.
var errInterrupted = fmt.Errorf("idemhttp: the stream did not end after its client had gone: %w", http.ErrAbortHandler)

// watchdog interrupts a stream that continues for too long without its client. The handler
// cannot see the disconnect, so an endless stream would otherwise hold its key forever.
type watchdog struct {
	limit        time.Duration
	cancel       context.CancelCauseFunc // cancels the handler's context
	disconnected <-chan struct{}
	stopped      chan struct{}
	fired        atomic.Bool
	running      sync.WaitGroup
}

// start is called when streaming begins. dropped closes if the client is too slow.
func (w *watchdog) start(dropped <-chan struct{}) {
	w.running.Go(func() {
		select {
		case <-w.disconnected:
		case <-dropped:
		case <-w.stopped:
			return
		}
		select {
		case <-time.After(w.limit):
			w.fired.Store(true)
			w.cancel(errInterrupted)
		case <-w.stopped:
		}
	})
}

func (w *watchdog) stop() {
	close(w.stopped)
	w.running.Wait()
}
