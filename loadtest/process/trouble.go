package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
)

// Kill ends the process at once, wherever it is, and waits for it. It works on a
// paused one.
func (p *Process) Kill() error {
	if err := p.signal(syscall.SIGKILL); err != nil {
		return err
	}
	<-p.ended
	return nil
}

// Pause stops the process: its connections stay open, and it answers nothing.
// SIGSTOP is asynchronous, so on Linux Pause waits up to ReadyWait for every
// thread to stop. Pausing a process that has exited is not an error.
func (p *Process) Pause() error {
	if err := p.signal(syscall.SIGSTOP); err != nil {
		return err
	}
	var checkErr error
	err := p.await(context.Background(), "to stop", func() (done bool) {
		done, checkErr = stopped(p.PID())
		return done || checkErr != nil
	})
	if p.Ended() != nil {
		return nil //nolint:nilerr // Ended reports the exit to callers that ask
	}
	return errors.Join(err, checkErr)
}

// Resume has a paused process go on.
func (p *Process) Resume() error { return p.signal(syscall.SIGCONT) }

// Ended is what became of a process that has ended, with what it said; nil while it
// runs.
func (p *Process) Ended() error {
	select {
	case <-p.ended:
		return fmt.Errorf("%s has exited (%v); output:\n%s", p.name, p.cmd.ProcessState, p.Output())
	default:
		return nil
	}
}

// signal is nil for a process that has ended.
func (p *Process) signal(s syscall.Signal) error {
	if err := p.cmd.Process.Signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("send %v to %s: %w", s, p.name, err)
	}
	return nil
}
