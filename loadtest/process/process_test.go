package process

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"testing"
)

// firstLine returns the first complete line, or "" if there is none yet.
func firstLine(text []byte) string {
	line, _, ok := bytes.Cut(text, []byte("\n"))
	if !ok {
		return ""
	}
	return string(line)
}

func TestProcessRunsWithItsEnvironmentUntilStopped(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs /proc")
	}
	p, err := Start(t.Context(), "shell", t.TempDir(), []string{"WORD=hello"}, "/bin/sh", "-c", "echo $WORD; exec sleep 600")
	if err != nil {
		t.Fatal(err)
	}
	got, err := p.AwaitOutput(t.Context(), "to greet", firstLine)
	if err != nil || got != "hello" {
		t.Errorf("output = %q, %v; want hello", got, err)
	}
	// Settle waits until the process is idle, and returns the CPU time that it used meanwhile.
	spent, err := Settle(t.Context(), func() (float64, error) { return CPUSeconds(p.PID()) })
	if err != nil || spent > 1 {
		t.Errorf("CPU time of a sleeping process = %v s, %v; want at most 1 s", spent, err)
	}
	if err := p.Stop(); err != nil {
		t.Error(err)
	}
	if _, err := CPUSeconds(p.PID()); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("reading the process after Stop: %v, want ErrNotExist", err)
	}
	if err := p.Stop(); err != nil {
		t.Errorf("second Stop = %v, want nil", err)
	}
}

func TestAwaitReportsOutputAndStatusOfAnExitedProcess(t *testing.T) {
	t.Parallel()
	p, err := Start(t.Context(), "shell", t.TempDir(), nil, "/bin/sh", "-c", "echo no such port >&2; exit 3")
	if err != nil {
		t.Fatal(err)
	}
	err = p.AwaitTCP(t.Context(), "127.0.0.1:1")
	if err == nil || !strings.Contains(err.Error(), "no such port") || !strings.Contains(err.Error(), "exit status 3") {
		t.Errorf("error = %v, want the process's output and exit status", err)
	}
}

func TestCancelingTheContextStopsTheProcess(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	p, err := Start(ctx, "sleeper", t.TempDir(), nil, "sleep", "600")
	if err != nil {
		t.Fatal(err)
	}
	cancel()
	if <-p.child.Done(); p.child.State().Success() {
		t.Error("the process exited successfully, want it stopped by a signal")
	}
}

func TestAwaitTCPReturnsOnceThePortAcceptsConnections(t *testing.T) {
	t.Parallel()
	var lc net.ListenConfig
	l, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	p, err := Start(t.Context(), "sleeper", t.TempDir(), nil, "sleep", "600")
	if err != nil {
		t.Fatal(err)
	}
	if err := p.AwaitTCP(t.Context(), l.Addr().String()); err != nil {
		t.Error(err)
	}
	if err := p.Stop(); err != nil {
		t.Error(err)
	}
}
