package pgtest

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"
)

// shutdownTimeout gives PostgreSQL time to flush its buffers during a clean shutdown.
const shutdownTimeout = time.Minute

// Kill simulates a crash, so the next Start recovers from the WAL. A paused server exits without
// doing more work. Kill returns nil if the server was already stopped, and an error if it had
// exited unexpectedly.
func (s *Server) Kill() error { return s.shutdown("kill", syscall.SIGQUIT) }

// Stop shuts the server down cleanly, rolling back open transactions. It resumes a paused server
// first, and returns nil for a stopped one. After a timeout, only Kill and Close are usable.
func (s *Server) Stop() error { return s.shutdown("stop", syscall.SIGINT) }

// Start restarts the server after Kill or Stop, with the same port and data, and waits until it
// accepts queries. After an error the server is not running.
func (s *Server) Start() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.mu.closed:
		return fmt.Errorf("start: %w", ErrClosed)
	case s.external != nil:
		return fmt.Errorf("start: %w", ErrAttached)
	case s.mu.main != nil:
		return errors.New("start: the PostgreSQL server was started already")
	}
	return s.start(context.Background())
}

// Pause freezes all server processes and waits until they have stopped. Connections stay open and
// the kernel accepts new ones, but queries hang. It is idempotent.
func (s *Server) Pause() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	main, err := s.running()
	if err != nil {
		return fmt.Errorf("pause: %w", err)
	}
	s.mu.paused = true
	if err := main.freeze(); err != nil {
		s.mu.paused = false
		return fmt.Errorf("pause: %w", errors.Join(err, main.signalAll(syscall.SIGCONT)))
	}
	return nil
}

// Resume continues a paused server, which then handles the queued queries. It is idempotent.
func (s *Server) Resume() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	main, err := s.running()
	if err == nil {
		err = main.signalAll(syscall.SIGCONT)
	}
	if err != nil {
		return fmt.Errorf("resume: %w", err)
	}
	s.mu.paused = false
	return nil
}

// running returns PostgreSQL's main process, the postmaster, or an error if there is none. The
// caller holds s.mu.
func (s *Server) running() (*postmaster, error) {
	switch {
	case s.mu.closed:
		return nil, ErrClosed
	case s.external != nil:
		return nil, ErrAttached
	case s.mu.main == nil:
		return nil, ErrNotRunning
	}
	return s.mu.main, nil
}

func (s *Server) shutdown(action string, sig syscall.Signal) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.closed {
		return fmt.Errorf("%s: %w", action, ErrClosed)
	}
	if s.external != nil {
		return fmt.Errorf("%s: %w", action, ErrAttached)
	}
	if err := s.shutdownLocked(sig); err != nil {
		return fmt.Errorf("%s: %w", action, err)
	}
	return nil
}

// shutdownLocked signals the postmaster and waits for it to exit. The caller holds s.mu.
func (s *Server) shutdownLocked(sig syscall.Signal) error {
	main := s.mu.main
	if main == nil {
		return nil
	}
	select {
	case <-main.exited:
		s.mu.main = nil
		return errors.Join(fmt.Errorf("the server had ended by itself: %s", main.exitReport()), main.log.Close())
	default:
	}
	if err := s.signalShutdown(main, sig); err != nil {
		return err
	}
	select {
	case <-main.exited:
	case <-time.After(shutdownTimeout):
		err := fmt.Errorf("the server did not end within %v; its log ends with:\n%s", shutdownTimeout, main.logTail())
		if sig != syscall.SIGQUIT {
			return err
		}
		// The children exit when they notice that the postmaster is gone.
		return errors.Join(err, main.cmd.Process.Kill())
	}
	s.mu.main = nil
	var err error
	if sig == syscall.SIGINT && !main.cmd.ProcessState.Success() {
		err = fmt.Errorf("the server did not exit cleanly: %s", main.exitReport())
	}
	return errors.Join(err, main.log.Close())
}

// signalShutdown sends sig, and resumes a paused server so that it can react.
func (s *Server) signalShutdown(main *postmaster, sig syscall.Signal) error {
	if err := main.signal(sig); err != nil {
		return err
	}
	if !s.mu.paused {
		return nil
	}
	s.mu.paused = false
	if sig == syscall.SIGQUIT {
		// Signal the children before resuming them, so that they commit nothing more.
		if err := main.signalAll(sig); err != nil {
			return err
		}
	}
	return main.signalAll(syscall.SIGCONT)
}
