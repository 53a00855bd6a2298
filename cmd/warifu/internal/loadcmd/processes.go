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
	// partWait is how long an interrupted process may take for its report; then it
	// is killed.
	partWait = 20 * time.Second
	// saidMax of what a process has to say is kept for errors.
	saidMax = 4 << 10
)

// runProcesses has several processes make the load, and reports of them as of one.
// What would stop all of them is found before any is started.
func (f *loadFlags) runProcesses(ctx context.Context, sys *system.System, s *scenario.Scenario, file string) error {
	common, err := f.agreeOn(ctx, sys, s)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "warifu-loadtest-")
	if err != nil {
		return fmt.Errorf("create a directory for the per-process reports: %w", err)
	}
	err = f.makeParts(ctx, sys, file, dir, common)
	var m *loadreport.Report
	if err == nil {
		m, err = mergeFiles(partFiles(dir, f.share.processes))
	}
	if err = errors.Join(err, os.RemoveAll(dir)); err != nil {
		return err
	}
	return f.publish(sys, m)
}

// agreeOn returns the flags that all processes have in common, when a server would
// have them.
func (f *loadFlags) agreeOn(ctx context.Context, sys *system.System, s *scenario.Scenario) ([]string, error) {
	if err := f.mayLoad(f.client.Server()); err != nil {
		return nil, err
	}
	quiet := *f
	quiet.quiet = true
	c, closeAll, err := quiet.config(ctx, sys, s)
	if err != nil {
		return nil, err
	}
	defer closeAll()
	c.Processes = f.share.processes
	r, err := loadrun.New(*c)
	if err != nil {
		return nil, exit.With(exit.Usage, err)
	}
	if err := r.Preflight(ctx); err != nil {
		return nil, f.failed(err)
	}
	// All at once they would be in each other's way.
	idle := strconv.FormatFloat(drive.IdleRate(&s.Streams[0]), 'f', -1, 64)
	return append(f.given(), "--idle-rate="+idle,
		"--of="+strconv.Itoa(c.Processes), "--run-id="+c.RunID, "--seed="+strconv.FormatUint(c.Seed, 10), "--start-at="+startAsk), nil
}

// given are the flags of this command that its processes are to have too.
func (f *loadFlags) given() []string {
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

func partFiles(dir string, n int) []string {
	files := make([]string, n)
	for i := range files {
		files[i] = filepath.Join(dir, strconv.Itoa(i)) + ".json"
	}
	return files
}

// makeParts runs the processes to their ends. When one fails the others are ended:
// their load would not be the scenario's.
func (f *loadFlags) makeParts(ctx context.Context, sys *system.System, file, dir string, common []string) error {
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("locate the warifu executable: %w", err)
	}
	ctx, endAll := context.WithCancelCause(ctx)
	defer endAll(nil)
	faults := make([]error, f.share.processes)
	start := agreement{ready: make(chan struct{}, len(faults)), named: make(chan struct{})}
	var running sync.WaitGroup
	running.Go(func() { start.name(ctx, sys.Now) })
	for i := range faults {
		args := append([]string{"loadtest", "run", file, "--process=" + strconv.Itoa(i), "--out=" + filepath.Join(dir, strconv.Itoa(i))}, common...)
		stderr := io.Discard
		if i == 0 && !f.quiet {
			stderr = sys.Stderr
		} else {
			args = append(args, "--quiet")
		}
		running.Go(func() {
			if faults[i] = f.part(ctx, sys, &start, stderr, self, args); faults[i] != nil {
				endAll(fmt.Errorf("process %d of the load test: %w", i, faults[i]))
			}
		})
	}
	running.Wait()
	if errors.Join(faults...) == nil {
		return nil
	}
	return context.Cause(ctx) // what failed first: the others were ended because of it
}

// part runs one process. That a promise was broken, or that it was interrupted, is
// told by its report.
func (f *loadFlags) part(ctx context.Context, sys *system.System, start *agreement, stderr io.Writer, self string, args []string) error {
	said := &saidLast{to: stderr}
	cmd := exec.CommandContext(ctx, self, args...)
	cmd.Env = append(slices.Clone(sys.Environ), coresEach(f.share.processes))
	cmd.Stdout, cmd.Stderr = &onFirst{do: func() { start.ready <- struct{}{} }}, said
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = partWait
	loadprocess.DieTogether(cmd)
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return fmt.Errorf("start: %w", err)
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start: %w", err)
	}
	waiting, stop := context.WithCancel(ctx)
	var telling sync.WaitGroup
	telling.Go(func() { start.tell(waiting, stdin) })
	err = cmd.Wait()
	stop()
	telling.Wait()
	if code := cmd.ProcessState.ExitCode(); code == exit.OK || code == exit.Failed && bytes.Contains(said.kept, []byte(errNotPassed.Error())) {
		return nil
	} else if code > 0 {
		return exit.With(code, fmt.Errorf("exit code %d: %s", code, output.Plain(string(bytes.TrimSpace(said.kept)))))
	}
	return errors.Join(err, ctx.Err())
}

// agreement is on when processes begin: once all are ready.
type agreement struct {
	ready chan struct{} // once from each
	named chan struct{} // closed when the next is set
	at    string
}

func (a *agreement) name(ctx context.Context, now func() time.Time) {
	for range cap(a.ready) {
		select {
		case <-a.ready:
		case <-ctx.Done():
			return
		}
	}
	a.at = now().Add(startLead).UTC().Format(time.RFC3339Nano)
	close(a.named)
}

// tell tells one process. One that cannot be told ends, and says why itself.
func (a *agreement) tell(ctx context.Context, stdin io.WriteCloser) {
	defer stdin.Close() //nolint:errcheck // it may have ended
	select {
	case <-a.named:
		_, _ = io.WriteString(stdin, a.at+"\n")
	case <-ctx.Done():
	}
}

// onFirst does something when the first is written to it.
type onFirst struct{ do func() }

func (o *onFirst) Write(p []byte) (int, error) {
	if o.do != nil {
		o.do()
		o.do = nil
	}
	return len(p), nil
}

// coresEach has the processes share what one would have had: each would otherwise
// count on all cores, and so would the report.
func coresEach(processes int) string {
	return "GOMAXPROCS=" + strconv.Itoa(max(1, runtime.GOMAXPROCS(0)/processes))
}

// saidLast passes on what is written, and keeps the end of it.
type saidLast struct {
	to   io.Writer
	kept []byte
}

func (b *saidLast) Write(p []byte) (int, error) {
	b.kept = append(b.kept, p...)
	b.kept = b.kept[max(0, len(b.kept)-saidMax):]
	return b.to.Write(p)
}
