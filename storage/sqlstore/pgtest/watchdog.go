package pgtest

import (
	"context"
	_ "embed" // for go:embed
	"fmt"
	"io"
	"os/exec"
	"time"
)

// watchdogTimeout gives watchdog.sh time for its two ten-second waits and for removing PostgreSQL's
// data directory.
const watchdogTimeout = 60 * time.Second

//go:embed watchdog.sh
var watchdogScript string

// watchdog is a process that stops the PostgreSQL server and removes its directory when a pipe from
// the test process closes. The kernel closes the pipe no matter how the test process exits. Linux's
// parent-death signal is not enough: it misses paused children, fires when the starting thread
// exits, and leaves the directory behind.
//
// The watchdog finds the server's processes by their working directory. It runs as the server's
// user, because root in a container may be unable to inspect other users' processes.
type watchdog struct {
	pipe   io.Closer
	cmd    *exec.Cmd
	exited chan struct{}
}

func startWatchdog(ctx context.Context, data string, p programs, owner account) (*watchdog, error) {
	if err := owner.checkAccess(ctx, data); err != nil {
		return nil, err
	}
	w := &watchdog{exited: make(chan struct{})}
	w.cmd = owner.command(context.WithoutCancel(ctx), "/", "/bin/sh", "-c", watchdogScript, "watchdog", data, p.postgres, p.initdb)
	pipe, err := w.cmd.StdinPipe()
	if err != nil {
		return nil, fmt.Errorf("start the watchdog: %w", err)
	}
	if err := w.cmd.Start(); err != nil {
		return nil, fmt.Errorf("start the watchdog: %w", err)
	}
	w.pipe = pipe
	go func() {
		defer close(w.exited)
		_ = w.cmd.Wait() // Server.Close finishes the cleanup if the script fails
	}()
	return w, nil
}

// release triggers the cleanup and waits for it.
func (w *watchdog) release() error {
	_ = w.pipe.Close() // Wait has already closed it if the watchdog was killed
	select {
	case <-w.exited:
		return nil
	case <-time.After(watchdogTimeout):
		return fmt.Errorf("the watchdog did not end within %v", watchdogTimeout)
	}
}
