package system

import (
	"context"
	"io"
	"log/slog"
	"syscall"
	"testing"
)

type closableTerminal struct {
	io.Writer
	closed bool
}

func (c *closableTerminal) IsTerminal() bool { return !c.closed }

// Closing a terminal also sends SIGHUP. That one must end Run instead of reloading.
func TestSIGHUPReloadsUnlessTheTerminalHasClosed(t *testing.T) {
	t.Parallel()
	terminal := &closableTerminal{}
	h := (&System{Stderr: terminal}).CatchHangups()
	defer h.Stop()
	h.signals <- syscall.SIGHUP
	h.Run(t.Context(), slog.New(slog.DiscardHandler), func(context.Context) error {
		if terminal.closed {
			t.Fatal("reloaded after the terminal closed")
		}
		terminal.closed = true
		h.signals <- syscall.SIGHUP
		return nil
	})
	if !terminal.closed {
		t.Error("the first signal did not reload")
	}
}
