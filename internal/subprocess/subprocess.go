// Package subprocess runs long-lived child processes for tests and for the load tester. It captures
// their output, waits until they are ready, and stops them. On Linux they never outlive the parent.
package subprocess

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"
)

// StopTimeout is the time between SIGTERM and SIGKILL in [Process.Stop].
const StopTimeout = 10 * time.Second

// Environ returns this process's environment without WARIFU_ variables, followed by extra. The
// server rejects unknown variables, and known ones could point it at the developer's own store. It
// also keeps the journals of servers on a database out of the developer's state directory.
func Environ(extra ...string) []string {
	inherited := slices.DeleteFunc(new(exec.Cmd).Environ(), func(v string) bool { return strings.HasPrefix(v, "WARIFU_") })
	state := filepath.Join(os.TempDir(), fmt.Sprint("warifu-test-state-", os.Getuid()))
	return slices.Concat(inherited, []string{"STATE_DIRECTORY=" + state}, extra)
}

// Command returns a command whose environment is [Environ].
func Command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(program, args...) //nolint:noctx // Stop or Kill ends it
	cmd.Env = Environ()
	return cmd
}

// Process is a started child process. Its methods are safe for concurrent use.
type Process struct {
	name           string
	cmd            *exec.Cmd
	stdout, stderr buffer
	combined       lineMerger
	done           chan struct{}
}

// Start starts cmd and captures its standard output and standard error. A stream that the caller
// has already set is not captured. Unless cmd.SysProcAttr is set, Start applies [DieWithParent].
func Start(cmd *exec.Cmd) (*Process, error) { return StartNamed(filepath.Base(cmd.Path), cmd) }

// StartNamed is [Start] with the name that errors use for the process.
func StartNamed(name string, cmd *exec.Cmd) (*Process, error) {
	p := &Process{name: name, cmd: cmd, done: make(chan struct{})}
	if cmd.Stdout == nil {
		cmd.Stdout = io.MultiWriter(p.combined.stream(0), &p.stdout)
	}
	if cmd.Stderr == nil {
		cmd.Stderr = io.MultiWriter(p.combined.stream(1), &p.stderr)
	}
	if cmd.SysProcAttr == nil {
		DieWithParent(cmd)
	}
	if cmd.WaitDelay == 0 {
		cmd.WaitDelay = StopTimeout // a grandchild may keep the output pipes open
	}
	started := make(chan error)
	go func() {
		// The kernel kills the child when the thread that started it exits, so keep that thread.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		started <- err
		if err == nil {
			_ = cmd.Wait() // State has the result
			close(p.done)
		}
	}()
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	return p, nil
}

// PID returns the process ID.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Done is closed once the process has exited and its output is complete.
func (p *Process) Done() <-chan struct{} { return p.done }

// Exited reports whether Done is closed.
func (p *Process) Exited() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// State returns how the process exited, or nil while it runs.
func (p *Process) State() *os.ProcessState {
	if !p.Exited() {
		return nil
	}
	return p.cmd.ProcessState
}

// ExitCode returns the exit code, or -1 if the process still runs or a signal ended it.
func (p *Process) ExitCode() int { return p.State().ExitCode() }

// Signal sends sig. It is not an error if the process has exited.
func (p *Process) Signal(sig syscall.Signal) error {
	if err := p.cmd.Process.Signal(sig); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("send %v to %s: %w", sig, p.name, err)
	}
	return nil
}

// Kill sends SIGKILL to the process, and to its process group if it leads one, and waits for the
// exit. It works on a paused process and does nothing to one that has exited.
func (p *Process) Kill() {
	if p.Exited() {
		return
	}
	if attr := p.cmd.SysProcAttr; attr != nil && (attr.Setpgid || attr.Setsid) {
		_ = syscall.Kill(-p.PID(), syscall.SIGKILL) // it may have just exited
	}
	_ = p.cmd.Process.Kill()
	<-p.done
}

// Stop sends SIGTERM and waits for the exit. After [StopTimeout] it kills the process.
func (p *Process) Stop() {
	ctx, cancel := context.WithTimeout(context.Background(), StopTimeout)
	defer cancel()
	if p.Signal(syscall.SIGTERM) != nil || p.AwaitExit(ctx) != nil {
		p.Kill()
	}
}
