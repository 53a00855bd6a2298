package once

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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

const (
	// killDelay is the grace period before SIGKILL. It applies to the user's command after its
	// lease is lost, and to the command's descendants after any stop signal (SIGHUP, SIGINT,
	// SIGQUIT or SIGTERM).
	killDelay = 10 * time.Second
	// killWait is how long to wait for processes to exit after SIGKILL.
	killWait         = 5 * time.Second
	treePollInterval = 50 * time.Millisecond
)

// child is the subprocess that `warifu once` runs. It starts at most once.
type child struct {
	sys  *system.System
	path string
	argv []string
	// outputTimeout limits the wait for output after the command exits. Zero means killDelay.
	outputTimeout time.Duration
	// hasNoResult, if set, reports whether the command's exit leaves the event to another attempt.
	hasNoResult func(*os.ProcessState) bool

	mu struct {
		sync.Mutex
		started         bool
		process         *os.Process    // nil unless running
		tree            tree           // the process and its descendants
		stopSignal      syscall.Signal // the latest stop signal, or 0
		stopRequestedAt time.Time
	}
}

type childResult struct {
	state          *os.ProcessState
	stopSignal     syscall.Signal // 0 if the command was not asked to stop
	stdout, stderr capture
}

// run runs the command until it exits. ctx is canceled if the lease is lost. After an error, use
// hasStarted to learn whether the command ran.
func (c *child) run(ctx context.Context, g *warifu.Grant) (*childResult, error) {
	r := &childResult{stdout: capture{to: c.sys.Stdout}, stderr: capture{to: c.sys.Stderr}}
	cmd := exec.CommandContext(ctx, c.path, c.argv[1:]...)
	cmd.Args[0] = c.argv[0]
	pipes := outputPipes{timeout: cmp.Or(c.outputTimeout, killDelay), log: c.sys.Stderr}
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
	// On Linux, the kernel signals the child (Pdeathsig) when the thread that started it exits.
	// Locking the thread keeps the Go runtime from ending it early.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := c.start(cmd); err != nil {
		return nil, err
	}
	defer c.mu.tree.reap()()
	err := cmd.Wait()
	if c.hasNoResult != nil && cmd.ProcessState != nil && c.hasNoResult(cmd.ProcessState) && !c.wasStopped() {
		pipes.timeout = lastReadWait // background processes must be stopped before they act
	}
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

func (c *child) wasStopped() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.stopSignal != 0
}

// markExited records that the command has exited, and returns its stop signal or 0.
func (c *child) markExited() syscall.Signal {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.process = nil
	return c.mu.stopSignal
}

// stop signals the command and its descendants, if the command is running.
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
		sig = 0 // the terminal has sent sig already; 0 only marks the processes as signaled
	}
	_, err := c.mu.tree.signal(c.mu.process, sig, false)
	c.logSignalError(sig, err)
}

// stopDescendants stops the processes that the exited command left behind, and waits for them, so
// that none is still working on the event when another attempt starts. It sends the stop signal to
// those that have not had it yet. Any that still run after killDelay get SIGKILL.
func (c *child) stopDescendants() {
	c.mu.Lock()
	if c.mu.stopSignal == 0 {
		c.mu.stopSignal, c.mu.stopRequestedAt = syscall.SIGTERM, time.Now()
	}
	c.mu.Unlock()
	ticker := time.NewTicker(treePollInterval)
	defer ticker.Stop()
	// Require two empty scans, since one can miss a process that is being reparented.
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

// signalDescendants sends the stop signal to the descendants that have not had it yet, or kills all
// descendants after killDelay. It returns how many were running, and the time since killDelay
// expired.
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

var forwardedSignals = []os.Signal{
	syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2,
}

// signalledError is the cancellation cause if a signal arrives before the command starts.
type signalledError struct{ signal syscall.Signal }

func (e signalledError) Error() string { return "terminated by signal " + e.signal.String() }

// forwardSignals relays signals to the command until release is called. Before the command starts,
// a stop signal cancels the returned context. After it exits, signals are ignored so that its
// result can be stored.
func (c *child) forwardSignals(ctx context.Context) (running context.Context, release func()) {
	running, cancel := context.WithCancelCause(ctx)
	signals := make(chan os.Signal, len(forwardedSignals))
	for _, sig := range forwardedSignals {
		if sig != syscall.SIGHUP || !signal.Ignored(sig) { // nohup protects the command too
			signal.Notify(signals, sig)
		}
	}
	// Catch SIGPIPE, so that a closed stdout does not kill this process and the command.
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

// forward sends a stop signal to the whole process tree. SIGUSR1 and SIGUSR2 have
// application-defined meanings, so only the command gets them.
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
	// The command may have just exited.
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
