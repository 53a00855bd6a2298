package tenant

import (
	"context"
	"fmt"
)

// pendingLoad is one Load to come, and those who wait for it.
type pendingLoad struct {
	done chan struct{}
	err  error // set before done is closed
}

// Refresh returns when a Load that began after the call is in force, so that a
// change which the caller has applied is too. However many wait, one Load serves
// them. The error is that Load's, ErrStopped, or the context's; the change is
// then met with a later Load. It waits for Run to be called.
func (s *Syncer) Refresh(ctx context.Context) error {
	s.mu.Lock()
	if s.mu.stopped {
		s.mu.Unlock()
		return fmt.Errorf("refresh tenants: %w", ErrStopped)
	}
	if s.mu.next == nil {
		s.mu.next = &pendingLoad{done: make(chan struct{})}
	}
	waiting := s.mu.next
	select {
	case s.wake <- struct{}{}:
	default: // somebody's is still there
	}
	s.mu.Unlock()
	select {
	case <-waiting.done:
	case <-ctx.Done():
		return fmt.Errorf("refresh tenants: %w", context.Cause(ctx))
	}
	if waiting.err != nil {
		return fmt.Errorf("refresh tenants: %w", waiting.err)
	}
	return nil
}

// takeWaiters takes everybody who waits: the Load that begins now is theirs.
func (s *Syncer) takeWaiters() *pendingLoad {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.mu.next
	s.mu.next = nil
	select {
	case <-s.wake: // was for this Load
	default:
	}
	return f
}

func (f *pendingLoad) finish(err error) {
	if f != nil {
		f.err = err
		close(f.done)
	}
}

func (s *Syncer) stop() {
	s.mu.Lock()
	s.mu.stopped = true
	s.mu.Unlock()
	s.takeWaiters().finish(ErrStopped)
}
