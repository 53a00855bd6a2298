package process

import (
	"context"
	"errors"
	"fmt"
	"syscall"
)

// Kill sends SIGKILL and waits for the process to exit. It also works on a paused process.
func (p *Process) Kill() error {
	p.child.Kill()
	return nil
}

// Pause suspends the process. Its connections stay open, but it does not respond. SIGSTOP is
// asynchronous, so on Linux Pause waits up to ReadyWait for every thread to stop. Pausing a process
// that has exited is not an error.
func (p *Process) Pause() error {
	if err := p.child.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	var checkErr error
	err := p.await(context.Background(), "to stop", func() (done bool) {
		done, checkErr = stopped(p.PID())
		return done || checkErr != nil
	})
	if p.Ended() != nil {
		return nil //nolint:nilerr // callers detect the exit with Ended
	}
	return errors.Join(err, checkErr)
}

// Resume continues a paused process.
func (p *Process) Resume() error { return p.child.Signal(syscall.SIGCONT) }

// Ended returns nil while the process runs. Afterwards it returns an error with the exit status and
// the output.
func (p *Process) Ended() error {
	if !p.child.Exited() {
		return nil
	}
	return fmt.Errorf("%s has exited (%v); output:\n%s", p.name, p.child.State(), p.child.Tail())
}
