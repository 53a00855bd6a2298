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
func (d *watchdog) start(dropped <-chan struct{}) {
	d.running.Go(func() {
		select {
		case <-d.disconnected:
		case <-dropped:
		case <-d.stopped:
			return
		}
		select {
		case <-time.After(d.limit):
			d.fired.Store(true)
			d.cancel(errInterrupted)
		case <-d.stopped:
		}
	})
}

func (d *watchdog) stop() {
	close(d.stopped)
	d.running.Wait()
}
