// Package workers runs long-lived goroutines and reports those that exit early.
package workers

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
)

// Group is a set of goroutines that should run until they are stopped.
type Group struct {
	// Cancel tells the goroutines to stop, without waiting for them.
	Cancel context.CancelFunc

	ctx    context.Context //nolint:containedctx // shared by the goroutines and canceled by Stop
	group  sync.WaitGroup
	exited chan<- error // receives an error when a goroutine exits early
	mu     struct {
		sync.Mutex
		errs []error
	}
}

// ExitedBuffer is the capacity to give the channel of New: one early exit is enough
// to stop the process.
const ExitedBuffer = 1

// New returns an empty group. It sends to exited, without blocking, when a goroutine exits early.
func New(exited chan<- error) *Group {
	w := &Group{exited: exited}
	w.ctx, w.Cancel = context.WithCancel(context.Background())
	return w
}

// Start runs f in a goroutine. If f returns before the group is stopped, that is
// reported as an error.
func (w *Group) Start(name string, f func(context.Context) error) {
	w.group.Go(func() {
		err := f(w.ctx)
		switch {
		case errors.Is(err, http.ErrServerClosed), w.ctx.Err() != nil && errors.Is(err, context.Canceled):
			err = nil
		case err != nil:
			err = fmt.Errorf("%s: %w", name, err)
			w.mu.Lock()
			w.mu.errs = append(w.mu.errs, err)
			w.mu.Unlock()
		}
		if w.ctx.Err() != nil {
			return
		}
		if err == nil {
			err = fmt.Errorf("%s stopped unexpectedly", name)
		}
		select {
		case w.exited <- err:
		default: // an earlier exit is already queued
		}
	})
}

// Stop cancels the goroutines, waits for them and returns their errors.
func (w *Group) Stop() error {
	w.Cancel()
	w.group.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	return errors.Join(w.mu.errs...)
}
