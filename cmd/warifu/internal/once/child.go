package once

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"sync"
	"syscall"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	warifu "github.com/warifu/warifu/sdk/go"
)

// Bounds of an end that was asked for.
const (
	// killDelay is how long a command that lost its lease has between SIGTERM and
	// SIGKILL, and at least what else it started has after any signal.
	killDelay = 10 * time.Second
	// killWait is how long SIGKILL may take, and treeLook how often is looked.
	killWait         = 5 * time.Second
	treePollInterval = 50 * time.Millisecond
)

// child is the command that `once` runs, at most one time.
type child struct {
	sys  *system.System
	path string
	argv []string

	mu struct {
		sync.Mutex
		started         bool
		process         *os.Process    // while it runs
		tree            tree           // the process and what it started
		stopSignal      syscall.Signal // the last that asked it to stop, or 0
		stopRequestedAt time.Time
	}
}

// childResult is how the command ended and what it said.
type childResult struct {
	state          *os.ProcessState
	stopSignal     syscall.Signal // 0: it ended by itself
	stdout, stderr capture
}

// run runs the command to its end. ctx ends when the lease is lost. Whether the
// command began is what hasBegun says, also after an error.
func (c *child) run(ctx context.Context, g *warifu.Grant) (*childResult, error) {
	r := &childResult{stdout: capture{to: c.sys.Stdout}, stderr: capture{to: c.sys.Stderr}}
	cmd := exec.CommandContext(ctx, c.path, c.argv[1:]...)
	cmd.Args[0] = c.argv[0]
	var pipes outputPipes
	defer pipes.close()
	stdout, outErr := pipes.open(&r.stdout)
	stderr, errErr := pipes.open(&r.stderr)
	if err := errors.Join(outErr, errErr); err != nil {
		return nil, fmt.Errorf("create the output pipes: %w", err)
	}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = c.sys.Stdin, stdout, stderr
	cmd.Env = append(cmd.Environ(),
		"WARIFU_CONSUMER="+g.Consumer, "WARIFU_EVENT_ID="+g.EventID,
		fmt.Sprintf("WARIFU_ATTEMPT=%d", g.Attempt), "WARIFU_ATTEMPT_ID="+g.AttemptID,
		fmt.Sprintf("WARIFU_FENCE=%d", g.Fence))
	cmd.Cancel = func() error { pipes.expire(); c.stop(syscall.SIGTERM); return nil }
	cmd.WaitDelay = killDelay
	// The kernel ties the death signal to the thread that started the child.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := c.start(cmd); err != nil {
		return nil, err
	}
	defer c.mu.tree.reap()()
	err := cmd.Wait()
	pipes.close()
	r.state, r.stopSignal = cmd.ProcessState, c.markExited()
	if r.state == nil {
		return nil, fmt.Errorf("wait for the command: %w", err)
	}
	return r, nil
}

func (c *child) start(cmd *exec.Cmd) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.tree.prepare(cmd, system.IsTerminal(c.sys.Stdin))
	if err := cmd.Start(); err != nil {
		return err
	}
	c.mu.started, c.mu.process = true, cmd.Process
	c.mu.tree.started(cmd)
	return nil
}

func (c *child) hasStarted() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.started
}

// markExited says that the command is gone, and returns the signal that had asked
// it to stop.
func (c *child) markExited() syscall.Signal {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.process = nil
	return c.mu.stopSignal
}

// stop asks the command and all that it started to end, while it runs.
func (c *child) stop(sig syscall.Signal) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.process == nil {
		return
	}
	c.mu.stopSignal = sig
	if c.mu.stopRequestedAt.IsZero() {
		c.mu.stopRequestedAt = time.Now()
	}
	if system.IsTerminal(c.sys.Stdin) && (sig == syscall.SIGINT || sig == syscall.SIGQUIT) {
		sig = 0 // the terminal has sent it to all of them already
	}
	_, err := c.mu.tree.signal(c.mu.process, sig, false)
	c.logSignalError(sig, err)
}

// stopDescendants returns when nothing is left of what an ended command started: nobody
// who sees this process end without an answer may find that somebody is still at
// the event. Who came after the signal is told as well, and who does not end is
// killed.
func (c *child) stopDescendants() {
	c.mu.Lock()
	if c.mu.stopSignal == 0 {
		c.mu.stopSignal, c.mu.stopRequestedAt = syscall.SIGTERM, time.Now()
	}
	c.mu.Unlock()
	ticker := time.NewTicker(treePollInterval)
	defer ticker.Stop()
	// One look may miss a process whose parent ends just then.
	for empty := 0; empty < 2; <-ticker.C {
		others, overdue, err := c.signalDescendants()
		if overdue > killWait {
			output.Row(c.sys.Stderr, fmt.Sprintf("warifu once: %d processes that the command started are still running: %v", others, err))
			return
		}
		if empty++; others > 0 {
			empty = 0
		}
	}
}

// signalDescendants tells or kills who is left, and returns how many there were and for how
// long they should have been gone.
func (c *child) signalDescendants() (others int, overdue time.Duration, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	overdue = time.Since(c.mu.stopRequestedAt) - killDelay
	if overdue < 0 {
		others, err = c.mu.tree.signal(nil, c.mu.stopSignal, true)
	} else {
		others, err = c.mu.tree.signal(nil, syscall.SIGKILL, false)
	}
	return others, overdue, err
}

func (c *child) logSignalError(sig syscall.Signal, err error) {
	if err != nil {
		output.Row(c.sys.Stderr, fmt.Sprintf("warifu once: signal the command (%s): %v", sig, err))
	}
}

// forwardedSignals are the signals that mean the command when they are sent to once.
var forwardedSignals = []os.Signal{
	syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2,
}

// signalledError is the cause of a context that ended by a signal before the
// command ran.
type signalledError struct{ signal syscall.Signal }

func (e signalledError) Error() string { return "terminated by signal " + e.signal.String() }

// forwardSignals passes signals on to the command. Before it runs they end the
// returned context; after it has run nothing may keep its answer from being
// stored. forget stops that.
func (c *child) forwardSignals(ctx context.Context) (running context.Context, release func()) {
	running, cancel := context.WithCancelCause(ctx)
	signals := make(chan os.Signal, len(forwardedSignals))
	signal.Notify(signals, forwardedSignals...)
	// A reader of our output that went away is no reason to abandon the command.
	broken := make(chan os.Signal, 1)
	signal.Notify(broken, syscall.SIGPIPE)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for sig := range signals {
			c.forward(sig.(syscall.Signal), cancel)
		}
	}()
	return running, func() {
		signal.Stop(signals)
		signal.Stop(broken)
		close(signals)
		<-done
		cancel(nil)
	}
}

// forward passes a signal on. Those that ask to stop are for all that the command
// started, too; what the others mean, the command alone knows.
func (c *child) forward(sig syscall.Signal, cancel context.CancelCauseFunc) {
	if sig != syscall.SIGUSR1 && sig != syscall.SIGUSR2 {
		c.cancelUnlessStarted(sig, cancel)
		c.stop(sig)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.process == nil {
		return
	}
	// The command may have ended a moment ago; then there is nobody to tell.
	if err := c.mu.process.Signal(sig); !errors.Is(err, os.ErrProcessDone) {
		c.logSignalError(sig, err)
	}
}

func (c *child) cancelUnlessStarted(sig syscall.Signal, cancel context.CancelCauseFunc) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.mu.started {
		cancel(signalledError{sig})
	}
}

// captureBytesMax is what is kept of one stream: two of them, in base64, fit
// into a result of 256 KiB.
const captureBytesMax = 90 << 10

// capture shows a stream as it comes and keeps its beginning.
type capture struct {
	to      io.Writer
	kept    []byte
	dropped int64 // bytes that were not kept
}

// Write never fails: that nobody looks any more does not change the answer.
func (c *capture) Write(p []byte) (int, error) {
	_, _ = c.to.Write(p)
	n := min(len(p), captureBytesMax-len(c.kept))
	c.kept = append(c.kept, p[:n]...)
	c.dropped += int64(len(p) - n)
	return len(p), nil
}
