package subprocess

import (
	"context"
	"os/exec"
	"syscall"

	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// TB is the part of testing.TB that this package uses, so that programs do not link testing.
type TB interface {
	poll.TB
	Cleanup(func())
	Failed() bool
	Logf(format string, args ...any)
}

// MustStart is [Start] for a test. When the test ends, it kills the process and, if the test
// failed, logs the end of the output.
func MustStart(t TB, cmd *exec.Cmd) *Process {
	t.Helper()
	p, err := Start(cmd)
	must(t, err)
	t.Cleanup(func() {
		p.Kill()
		if t.Failed() {
			t.Logf("output of %s (%v):\n%s", cmd, p.State(), p.Tail())
		}
	})
	return p
}

// MustStartDev is [StartDev] with the cleanup of [MustStart].
func MustStartDev(t TB, cmd *exec.Cmd) *Dev {
	t.Helper()
	d, err := awaitDev(context.Background(), MustStart(t, cmd))
	must(t, err)
	return d
}

// MustFreePort is [FreePort] for a test.
func MustFreePort(t TB) string {
	t.Helper()
	port, err := FreePort()
	must(t, err)
	return port
}

// MustAwait is [Process.Await] for a test.
func (p *Process) MustAwait(t TB, what string, done func() bool) {
	t.Helper()
	must(t, p.Await(context.Background(), what, done))
}

// MustAwaitOutput is [Process.AwaitOutput] for a test.
func (p *Process) MustAwaitOutput(t TB, pattern string) string {
	t.Helper()
	found, err := p.AwaitOutput(context.Background(), pattern)
	must(t, err)
	return found
}

// MustAwaitTCP is [Process.AwaitTCP] for a test.
func (p *Process) MustAwaitTCP(t TB, address string) {
	t.Helper()
	must(t, p.AwaitTCP(context.Background(), address))
}

// MustAwaitExit is [Process.AwaitExit] for a test. It returns [Process.ExitCode].
func (p *Process) MustAwaitExit(t TB) int {
	t.Helper()
	must(t, p.AwaitExit(context.Background()))
	return p.ExitCode()
}

// MustSignal is [Process.Signal] for a test.
func (p *Process) MustSignal(t TB, sig syscall.Signal) {
	t.Helper()
	must(t, p.Signal(sig))
}

func must(t TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%v", err)
	}
}
