// Package process starts, signals and stops the programs under test, and measures their CPU time
// and disk writes. On Linux, they never outlive this process.
package process

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"
)

// Limits for child processes. ReadyWait is the timeout of the Await methods.
const (
	ReadyWait = 20 * time.Second
	readyPoll = 10 * time.Millisecond
	stopWait  = 10 * time.Second // time between SIGTERM and SIGKILL
	outputMax = 64 << 10         // bytes of output kept for error messages
)

// Process is a child process. It runs until Stop is called or the context passed to Start is done.
type Process struct {
	name   string
	cmd    *exec.Cmd
	output outputBuffer
	ended  chan struct{}
	err    error // set before ended is closed
}

// Start runs a program in dir and captures its output. A nil env inherits this process's
// environment. Errors refer to the process by the given name.
func Start(ctx context.Context, name, dir string, env []string, program string, args ...string) (*Process, error) {
	p := &Process{name: name, ended: make(chan struct{})}
	p.cmd = exec.CommandContext(ctx, program, args...)
	p.cmd.Dir, p.cmd.Env = dir, env
	p.cmd.Stdout, p.cmd.Stderr = &p.output, &p.output
	p.cmd.Cancel = func() error { return p.cmd.Process.Signal(syscall.SIGTERM) }
	p.cmd.WaitDelay = stopWait
	DieTogether(p.cmd)
	if err := p.cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	go func() {
		defer close(p.ended)
		p.err = p.cmd.Wait()
	}()
	return p, nil
}

// PID returns the process ID.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Stop sends SIGTERM, then SIGKILL after 10 seconds, and waits for the process to exit. It ignores
// the exit status.
func (p *Process) Stop() error {
	if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("stop %s: %w", p.name, err)
	}
	kill := time.AfterFunc(stopWait, func() { _ = p.cmd.Process.Kill() }) // fails if the process has just exited
	defer kill.Stop()
	<-p.ended
	return nil
}

// AwaitTCP returns once the process accepts connections at address.
func (p *Process) AwaitTCP(ctx context.Context, address string) error {
	return p.await(ctx, "to listen on "+address, func() bool {
		var d net.Dialer
		conn, err := d.DialContext(ctx, "tcp", address)
		return err == nil && conn.Close() == nil
	})
}

// await polls until the callback returns true, the process exits, or ReadyWait passes.
func (p *Process) await(ctx context.Context, what string, done func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, ReadyWait)
	defer cancel()
	ticker := time.NewTicker(readyPoll)
	defer ticker.Stop()
	for !done() {
		select {
		case <-p.ended:
			return fmt.Errorf("%s exited while it was expected %s: %w; output:\n%s", p.name, what, p.err, p.Output())
		case <-ctx.Done():
			return fmt.Errorf("wait for %s %s: %w; output:\n%s", p.name, what, ctx.Err(), p.Output())
		case <-ticker.C:
		}
	}
	return nil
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

// Output returns the first 64 KiB of the combined standard output and standard error.
func (p *Process) Output() []byte {
	p.output.Lock()
	defer p.output.Unlock()
	return bytes.Clone(p.output.kept)
}

type outputBuffer struct {
	sync.Mutex
	kept []byte
}

func (o *outputBuffer) Write(b []byte) (int, error) {
	o.Lock()
	defer o.Unlock()
	o.kept = append(o.kept, b[:min(len(b), outputMax-len(o.kept))]...)
	return len(b), nil
}

// FreePort is a loopback port that was free a moment ago.
func FreePort(ctx context.Context) (string, error) {
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return "", fmt.Errorf("find a free port: %w", err)
	}
	_, port, err := net.SplitHostPort(l.Addr().String())
	return port, errors.Join(err, l.Close())
}
