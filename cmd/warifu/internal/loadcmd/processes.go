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

// Bounds of processes that are started here.
const (
	// startLead is from when all processes are ready until they begin.
	startLead = time.Second
	// childStopTimeout is how long an interrupted process may take for its report; then it
	// is killed.
	childStopTimeout = 20 * time.Second
	// stderrTailBytes of what a process has to say is kept for errors.
	stderrTailBytes = 4 << 10
)

// runProcesses has several processes make the load, and reports of them as of one.
// What would stop all of them is found before any is started.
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
	var m *loadreport.Report
	if err == nil {
		m, err = mergeFiles(childReportFiles(dir, f.distributed.processes))
	}
	if err = errors.Join(err, os.RemoveAll(dir)); err != nil {
		return err
	}
	return f.publish(sys, m)
}

// preflight returns the flags that all processes have in common, when a server would
// have them.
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
	// All at once they would be in each other's way.
	idle := strconv.FormatFloat(drive.IdleRate(&s.Streams[0]), 'f', -1, 64)
	return append(f.inheritedArgs(), "--idle-rate="+idle,
		"--of="+strconv.Itoa(c.Processes), "--run-id="+c.RunID, "--seed="+strconv.FormatUint(c.Seed, 10), "--start-at="+startFromStdin), nil
}

// inheritedArgs are the flags of this command that its processes are to have too.
func (f *runFlags) inheritedArgs() []string {
	var args []string
	f.client.Cmd.Flags().Visit(func(flag *pflag.Flag) {
		switch flag.Name {
		case "processes", "process", "of", "out", "seed", "quiet": // theirs are others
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

// runChildren runs the processes to their ends. When one fails the others are ended:
// their load would not be the scenario's.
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
	return context.Cause(ctx) // what failed first: the others were ended because of it
}

// runChild runs one process. That a promise was broken, or that it was interrupted, is
// told by its report.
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

// startBarrier is on when processes begin: once all are ready.
type startBarrier struct {
	ready     chan struct{} // once from each
	scheduled chan struct{} // closed when the next is set
	at        string
}

func (a *startBarrier) schedule(ctx context.Context, now func() time.Time) {
	for range cap(a.ready) {
		select {
		case <-a.ready:
		case <-ctx.Done():
			return
		}
	}
	a.at = now().Add(startLead).UTC().Format(time.RFC3339Nano)
	close(a.scheduled)
}

// sendStartTime tells one process. One that cannot be told ends, and says why itself.
func (a *startBarrier) sendStartTime(ctx context.Context, stdin io.WriteCloser) {
	defer stdin.Close() //nolint:errcheck // it may have ended
	select {
	case <-a.scheduled:
		_, _ = io.WriteString(stdin, a.at+"\n")
	case <-ctx.Done():
	}
}

// firstWriteHook does something when the first is written to it.
type firstWriteHook struct{ do func() }

func (o *firstWriteHook) Write(p []byte) (int, error) {
	if o.do != nil {
		o.do()
		o.do = nil
	}
	return len(p), nil
}

// childGOMAXPROCS has the processes share what one would have had: each would otherwise
// count on all cores, and so would the report.
func childGOMAXPROCS(processes int) string {
	return "GOMAXPROCS=" + strconv.Itoa(max(1, runtime.GOMAXPROCS(0)/processes))
}

// tailWriter passes on what is written, and keeps the end of it.
type tailWriter struct {
	to   io.Writer
	kept []byte
}

func (b *tailWriter) Write(p []byte) (int, error) {
	b.kept = append(b.kept, p...)
	b.kept = b.kept[max(0, len(b.kept)-stderrTailBytes):]
	return b.to.Write(p)
}
