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

// ExitedBuffer is the capacity for the channel passed to New. One early exit is enough to stop the
// process, so later ones can be dropped.
const ExitedBuffer = 1

// New returns an empty group. When a goroutine exits early, the group sends an error on the given
// channel, without blocking.
func New(exited chan<- error) *Group {
	g := &Group{exited: exited}
	g.ctx, g.Cancel = context.WithCancel(context.Background())
	return g
}

// Start runs f in a goroutine. If f returns before the group is stopped, that is
// reported as an error.
func (g *Group) Start(name string, f func(context.Context) error) {
	g.group.Go(func() {
		err := f(g.ctx)
		switch {
		case errors.Is(err, http.ErrServerClosed), g.ctx.Err() != nil && errors.Is(err, context.Canceled):
			err = nil
		case err != nil:
			err = fmt.Errorf("%s: %w", name, err)
			g.mu.Lock()
			g.mu.errs = append(g.mu.errs, err)
			g.mu.Unlock()
		}
		if g.ctx.Err() != nil {
			return
		}
		if err == nil {
			err = fmt.Errorf("%s stopped unexpectedly", name)
		}
		select {
		case g.exited <- err:
		default: // an earlier exit is already queued
		}
	})
}

// Stop cancels the goroutines, waits for them and returns their errors.
func (g *Group) Stop() error {
	g.Cancel()
	g.group.Wait()
	g.mu.Lock()
	defer g.mu.Unlock()
	return errors.Join(g.mu.errs...)
}
