// Package process starts, signals and stops the programs under test, and measures their CPU time
// and disk writes. On Linux, they never outlive this process.
package process

import (
	"context"
	"os/exec"
	"syscall"
	"time"

	"github.com/warifu/warifu/internal/subprocess"
)

// ReadyWait is the timeout of the Await methods.
const ReadyWait = 20 * time.Second

// Process is a child process. It runs until Stop is called or the context passed to Start is done.
type Process struct {
	name  string
	child *subprocess.Process
}

// Start runs a program in dir and captures its output. A nil env inherits this process's
// environment. Errors refer to the process by the given name.
func Start(ctx context.Context, name, dir string, env []string, program string, args ...string) (*Process, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Env = dir, env
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	child, err := subprocess.StartNamed(name, cmd)
	if err != nil {
		return nil, err
	}
	return &Process{name, child}, nil
}

// DieTogether makes the Linux kernel kill cmd when this process dies, and puts cmd in a new process
// group so that Ctrl-C reaches only the parent. It does nothing on other platforms.
func DieTogether(cmd *exec.Cmd) { subprocess.DieWithParent(cmd) }

// PID returns the process ID.
func (p *Process) PID() int { return p.child.PID() }

// Stop sends SIGTERM, then SIGKILL after 10 seconds, and waits for the process to exit. It ignores
// the exit status.
func (p *Process) Stop() error {
	p.child.Stop()
	return nil
}

// AwaitTCP returns once the process accepts connections at address.
func (p *Process) AwaitTCP(ctx context.Context, address string) error {
	ctx, cancel := context.WithTimeout(ctx, ReadyWait)
	defer cancel()
	return p.child.AwaitTCP(ctx, address)
}

func (p *Process) await(ctx context.Context, what string, done func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, ReadyWait)
	defer cancel()
	return p.child.Await(ctx, what, done)
}

// AwaitOutput repeatedly passes the process's output to the callback, and returns the callback's
// first non-empty result.
func (p *Process) AwaitOutput(ctx context.Context, what string, find func([]byte) string) (string, error) {
	var found string
	err := p.await(ctx, what, func() bool {
		found = find(p.Output())
		return found != ""
	})
	return found, err
}

// Output returns the combined standard output and standard error. Of a long output, the middle is
// omitted.
func (p *Process) Output() []byte { return []byte(p.child.Output()) }

// FreePort returns an unused loopback port that no other call returns.
func FreePort(context.Context) (string, error) { return subprocess.FreePort() }
