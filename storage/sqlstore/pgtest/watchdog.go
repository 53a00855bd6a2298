package pgtest

import (
	"context"
	_ "embed" // for go:embed
	"fmt"
	"io"
	"os/exec"
	"time"
)

// watchdogTimeout covers the script's two ten-second waits and the removal of the directory.
const watchdogTimeout = 60 * time.Second

//go:embed watchdog.sh
var watchdogScript string

// watchdog is a process that stops the server and removes its directory when a pipe closes. The
// kernel closes the pipe however this process exits. A parent-death signal is not enough: it misses
// paused children, fires when the starting thread exits, and leaves the directory behind.
//
// The watchdog runs as the server's user, because root in a container may be unable to read the
// working directories of other users' processes.
type watchdog struct {
	pipe   io.Closer
	cmd    *exec.Cmd
	exited chan struct{}
}

func startWatchdog(ctx context.Context, data string, p programs, owner account) (*watchdog, error) {
	if err := owner.checkAccess(ctx, data); err != nil {
		return nil, err
	}
	k := &watchdog{exited: make(chan struct{})}
	k.cmd = owner.command(context.WithoutCancel(ctx), "/", "/bin/sh", "-c", watchdogScript, "watchdog", data, p.postgres, p.initdb)
	pipe, err := k.cmd.StdinPipe()
	if err != nil {
		return nil, fmt.Errorf("start the watchdog: %w", err)
	}
	if err := k.cmd.Start(); err != nil {
		return nil, fmt.Errorf("start the watchdog: %w", err)
	}
	k.pipe = pipe
	go func() {
		defer close(k.exited)
		_ = k.cmd.Wait() // Close finishes the cleanup if the script fails
	}()
	return k, nil
}

// release triggers the cleanup and waits for it.
func (k *watchdog) release() error {
	_ = k.pipe.Close() // Wait has already closed it if the watchdog was killed
	select {
	case <-k.exited:
		return nil
	case <-time.After(watchdogTimeout):
		return fmt.Errorf("the watchdog did not end within %v", watchdogTimeout)
	}
}
