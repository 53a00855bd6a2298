package once

import (
	"bytes"
	"errors"
	"io"
	"os"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/system"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// stallingReader stands for a slow consumer of the command's output. Its first bytes take longer than
// outputTimeout, which limits the wait for output after the command exits.
type stallingReader struct {
	stall sync.Once
	got   bytes.Buffer
}

func (r *stallingReader) Write(p []byte) (int, error) {
	r.stall.Do(func() { time.Sleep(time.Second) })
	return r.got.Write(p)
}

func TestSlowReaderGetsAllOutput(t *testing.T) {
	t.Parallel()
	var out stallingReader
	c := &child{sys: &system.System{Stdout: &out, Stderr: t.Output()}, path: "/bin/sh", argv: []string{"sh", "-c", "echo first; sleep 0.3; echo last"}}
	c.outputTimeout = 10 * time.Millisecond
	r, err := c.run(t.Context(), &warifu.Grant{})
	if err != nil {
		t.Fatal(err)
	}
	if want := "first\nlast\n"; out.got.String() != want || string(r.stdout.kept) != want {
		t.Errorf("printed %q and stored %q, want %q", out.got.String(), r.stdout.kept, want)
	}
}

// Not parallel: each child reaps all orphans of this process.
func TestBackgroundProcessCanWriteAfterTheOutputTimeout(t *testing.T) {
	t.Chdir(t.TempDir())
	const script = `(until [ -e resume ]; do sleep 0.05; done; /bin/echo late && /bin/echo late >&2; echo $? > status) & echo first`
	c := &child{sys: &system.System{Stdout: io.Discard, Stderr: io.Discard}, path: "/bin/sh", argv: []string{"sh", "-c", script}}
	c.outputTimeout = 10 * time.Millisecond
	r, err := c.run(t.Context(), &warifu.Grant{})
	if err := errors.Join(err, os.WriteFile("resume", nil, 0o600)); err != nil {
		t.Fatal(err)
	}

	var status []byte
	poll.Eventually(t, "the background process ends", func() bool {
		status, _ = os.ReadFile("status")
		return len(status) > 0
	})
	if string(status) != "0\n" || string(r.stdout.kept) != "first\n" {
		t.Errorf("the background writes exited with %q and the stored output is %q, want 0 and only the first line", status, r.stdout.kept)
	}
}

// The process that discards late output must not keep an inherited descriptor open, such as a lock.
// If it did, reading the lock pipe would time out instead of reaching EOF.
func TestOutputDiscarderHoldsNoInheritedDescriptor(t *testing.T) {
	output, outputWriter, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	lock, lockWriter, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	inherited, err := syscall.Dup(int(lockWriter.Fd())) // unlike Go's own descriptors, it survives exec
	if err != nil {
		t.Fatal(err)
	}
	err = errors.Join(discardInBackground(output), syscall.Close(inherited), lockWriter.Close(), lock.SetReadDeadline(time.Now().Add(time.Minute)))
	_, readErr := io.ReadAll(lock)
	if err := errors.Join(err, readErr, lock.Close(), output.Close(), outputWriter.Close()); err != nil {
		t.Fatal(err)
	}
}
