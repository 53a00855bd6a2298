package loadcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/loadtest/drive"
	loadprocess "github.com/warifu/warifu/loadtest/process"
	loadreport "github.com/warifu/warifu/loadtest/report"
	loadrun "github.com/warifu/warifu/loadtest/run"
	"github.com/warifu/warifu/loadtest/scenario"
)

const (
	// startLead is the delay between the last child process becoming ready and the start of the
	// test.
	startLead = time.Second
	// childStopTimeout is how long an interrupted child has to write its report before SIGKILL.
	childStopTimeout = 20 * time.Second
	// stderrTailBytes is how much of a child's stderr is kept for error messages.
	stderrTailBytes = 4 << 10
)

// runProcesses generates the load in several child processes and merges their reports.
func (f *runFlags) runProcesses(ctx context.Context, sys *system.System, s *scenario.Scenario, file string) error {
	common, err := f.preflight(ctx, sys, s)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "warifu-loadtest-")
	if err != nil {
		return fmt.Errorf("create a directory for the per-process reports: %w", err)
	}
	err = f.runChildren(ctx, sys, file, dir, common)
	var merged *loadreport.Report
	if err == nil {
		merged, err = mergeFiles(childReportFiles(dir, f.distributed.processes))
	}
	if err = errors.Join(err, os.RemoveAll(dir)); err != nil {
		return err
	}
	return f.publish(sys, merged)
}

// preflight checks the flags and the server once, before any child starts. It returns the arguments
// that all children share.
func (f *runFlags) preflight(ctx context.Context, sys *system.System, s *scenario.Scenario) ([]string, error) {
	if err := f.checkHostAllowed(f.client.Server()); err != nil {
		return nil, err
	}
	quiet := *f
	quiet.quiet = true
	c, closeAll, err := quiet.config(ctx, sys, s)
	if err != nil {
		return nil, err
	}
	defer closeAll()
	c.Processes = f.distributed.processes
	r, err := loadrun.New(*c)
	if err != nil {
		return nil, exit.With(exit.Usage, err)
	}
	if err := r.Preflight(ctx); err != nil {
		return nil, f.withExitCode(err)
	}
	// Measure the load generator's maximum rate once, in the parent. Children that each measured it
	// would compete for the CPU.
	idle := strconv.FormatFloat(drive.IdleRate(&s.Streams[0]), 'f', -1, 64)
	return append(f.inheritedArgs(), "--idle-rate="+idle,
		"--of="+strconv.Itoa(c.Processes), "--run-id="+c.RunID, "--seed="+strconv.FormatUint(c.Seed, 10), "--start-at="+startFromStdin), nil
}

// inheritedArgs returns the user's flags to pass on to the children.
func (f *runFlags) inheritedArgs() []string {
	var args []string
	f.client.Cmd.Flags().Visit(func(flag *pflag.Flag) {
		switch flag.Name {
		case "processes", "process", "of", "out", "seed", "quiet": // omitted, or set by the parent
			return
		}
		list, ok := flag.Value.(pflag.SliceValue)
		if !ok {
			args = append(args, "--"+flag.Name+"="+flag.Value.String())
			return
		}
		for _, v := range list.GetSlice() {
			args = append(args, "--"+flag.Name+"="+v)
		}
	})
	return args
}

func childReportFiles(dir string, n int) []string {
	files := make([]string, n)
	for i := range files {
		files[i] = filepath.Join(dir, strconv.Itoa(i)) + ".json"
	}
	return files
}

// runChildren runs the child processes until all exit. If one fails it stops the others, because
// the remaining load would not match the scenario.
func (f *runFlags) runChildren(ctx context.Context, sys *system.System, file, dir string, common []string) error {
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("locate the warifu executable: %w", err)
	}
	ctx, cancelAll := context.WithCancelCause(ctx)
	defer cancelAll(nil)
	errs := make([]error, f.distributed.processes)
	start := startBarrier{ready: make(chan struct{}, len(errs)), scheduled: make(chan struct{})}
	var running sync.WaitGroup
	running.Go(func() { start.schedule(ctx, sys.Now) })
	for i := range errs {
		args := append([]string{"loadtest", "run", file, "--process=" + strconv.Itoa(i), "--out=" + filepath.Join(dir, strconv.Itoa(i))}, common...)
		stderr := io.Discard
		if i == 0 && !f.quiet {
			stderr = sys.Stderr
		} else {
			args = append(args, "--quiet")
		}
		running.Go(func() {
			if errs[i] = f.runChild(ctx, sys, &start, stderr, self, args); errs[i] != nil {
				cancelAll(fmt.Errorf("process %d of the load test: %w", i, errs[i]))
			}
		})
	}
	running.Wait()
	if errors.Join(errs...) == nil {
		return nil
	}
	return context.Cause(ctx) // the first failure, which stopped the other children
}

// runChild runs one child process. A failed or interrupted test is not an error here, because the
// child's report records it.
func (f *runFlags) runChild(ctx context.Context, sys *system.System, start *startBarrier, stderr io.Writer, self string, args []string) error {
	tail := &tailWriter{to: stderr}
	cmd := exec.CommandContext(ctx, self, args...)
	cmd.Env = append(slices.Clone(sys.Environ), childGOMAXPROCS(f.distributed.processes))
	cmd.Stdout, cmd.Stderr = &firstWriteHook{do: func() { start.ready <- struct{}{} }}, tail
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = childStopTimeout
	loadprocess.DieTogether(cmd)
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return fmt.Errorf("start: %w", err)
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start: %w", err)
	}
	waiting, stop := context.WithCancel(ctx)
	var sending sync.WaitGroup
	sending.Go(func() { start.sendStartTime(waiting, stdin) })
	err = cmd.Wait()
	stop()
	sending.Wait()
	if code := cmd.ProcessState.ExitCode(); code == exit.OK || code == exit.Failed && bytes.Contains(tail.kept, []byte(errNotPassed.Error())) {
		return nil
	} else if code > 0 {
		return exit.With(code, fmt.Errorf("exit code %d: %s", code, output.Plain(string(bytes.TrimSpace(tail.kept)))))
	}
	return errors.Join(err, ctx.Err())
}

// startBarrier gives the children a common start time once all are ready.
type startBarrier struct {
	ready     chan struct{} // each child sends once
	scheduled chan struct{} // closed when the start time is set
	at        string
}

func (b *startBarrier) schedule(ctx context.Context, now func() time.Time) {
	for range cap(b.ready) {
		select {
		case <-b.ready:
		case <-ctx.Done():
			return
		}
	}
	b.at = now().Add(startLead).UTC().Format(time.RFC3339Nano)
	close(b.scheduled)
}

// sendStartTime writes the start time to a child once it is set. It ignores write errors, because a
// child that gets no start time exits with its own error.
func (b *startBarrier) sendStartTime(ctx context.Context, stdin io.WriteCloser) {
	defer stdin.Close() //nolint:errcheck // the child may have exited
	select {
	case <-b.scheduled:
		_, _ = io.WriteString(stdin, b.at+"\n")
	case <-ctx.Done():
	}
}

// firstWriteHook is a writer that discards its input and runs a callback on the first write. A
// child signals that it is ready by writing to stdout.
type firstWriteHook struct{ do func() }

func (h *firstWriteHook) Write(p []byte) (int, error) {
	if h.do != nil {
		h.do()
		h.do = nil
	}
	return len(p), nil
}

// childGOMAXPROCS divides the cores among the children, so that none uses or reports them all.
func childGOMAXPROCS(processes int) string {
	return "GOMAXPROCS=" + strconv.Itoa(max(1, runtime.GOMAXPROCS(0)/processes))
}

// tailWriter passes writes through and keeps the last stderrTailBytes.
type tailWriter struct {
	to   io.Writer
	kept []byte
}

func (w *tailWriter) Write(p []byte) (int, error) {
	w.kept = append(w.kept, p...)
	w.kept = w.kept[max(0, len(w.kept)-stderrTailBytes):]
	return w.to.Write(p)
}
