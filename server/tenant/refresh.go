package tenant

import (
	"context"
	"fmt"
)

// pendingLoad stands for the Syncer's next call of Registry.Load, which reads changes to tenants
// and API keys. All Refresh calls that wait for that Load share it.
type pendingLoad struct {
	done chan struct{}
	err  error // set before done is closed
}

// Refresh triggers a Load and waits until the tenant cache includes every change made before the
// call. Concurrent calls share one Load. No Load starts before Run is called. Refresh fails with
// the Load's error, ErrStopped or the context's error.
func (s *Syncer) Refresh(ctx context.Context) error {
	s.mu.Lock()
	waiting, err := s.joinNextLoad()
	s.wakeLoader()
	s.mu.Unlock()
	if err != nil {
		return err
	}
	return waiting.wait(ctx)
}

// joinNextLoad requires s.mu.
func (s *Syncer) joinNextLoad() (*pendingLoad, error) {
	if s.mu.stopped {
		return nil, fmt.Errorf("refresh tenants: %w", ErrStopped)
	}
	if s.mu.next == nil {
		s.mu.next = &pendingLoad{done: make(chan struct{})}
	}
	return s.mu.next, nil
}

// wakeLoader requires s.mu.
func (s *Syncer) wakeLoader() {
	select {
	case s.wake <- struct{}{}:
	default: // a wake-up is already pending
	}
}

func (l *pendingLoad) wait(ctx context.Context) error {
	select {
	case <-l.done:
	case <-ctx.Done():
		return fmt.Errorf("refresh tenants: %w", context.Cause(ctx))
	}
	if l.err != nil {
		return fmt.Errorf("refresh tenants: %w", l.err)
	}
	return nil
}

// takeWaiters assigns the waiting Refresh calls, if any, to the Load about to start.
func (s *Syncer) takeWaiters() *pendingLoad {
	s.mu.Lock()
	defer s.mu.Unlock()
	waiting := s.mu.next
	s.mu.next = nil
	select {
	case <-s.wake: // this Load satisfies the pending wake-up
	default:
	}
	return waiting
}

func (l *pendingLoad) finish(err error) {
	if l != nil {
		l.err = err
		close(l.done)
	}
}

func (s *Syncer) stop() {
	s.mu.Lock()
	s.mu.stopped = true
	s.mu.Unlock()
	s.takeWaiters().finish(ErrStopped)
}
