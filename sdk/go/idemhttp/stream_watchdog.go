package idemhttp

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// errInterrupted is the cause with which a watchdog cancels a handler. It wraps
// http.ErrAbortHandler so that the Gin adapter, idemgin, can recognize it.
var errInterrupted = fmt.Errorf("idemhttp: the stream did not end after its client had gone: %w", http.ErrAbortHandler)

// watchdog interrupts a handler that keeps streaming its response for too long after the client has
// gone. The middleware hides disconnects from handlers, so an endless stream would otherwise keep
// its idempotency key in progress forever.
type watchdog struct {
	limit        time.Duration
	cancel       context.CancelCauseFunc // cancels the handler's context
	disconnected <-chan struct{}
	stopped      chan struct{}
	fired        atomic.Bool
	running      sync.WaitGroup
}

// start is called when streaming begins. The channel closes if the middleware drops the client for
// reading too slowly, which counts as a disconnect.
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
