package once

import (
	"bytes"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/system"
	warifu "github.com/warifu/warifu/sdk/go"
)

// stallingReader takes longer than outputTimeout for its first bytes.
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
