// Package task shows the progress of a long command on standard error, and says how to continue if
// the command is interrupted. A command that ends quickly prints nothing.
package task

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/progress"
)

const (
	// intervalGrowthMax keeps a log short: the interval between lines doubles up to this multiple.
	intervalGrowthMax = 4
	// stepWaitMax bounds how long a signal waits for an uninterruptible step.
	stepWaitMax = 5 * time.Second
)

// Task is a running part of a command. It is safe for concurrent use.
type Task struct {
	sys            *system.System
	status, advice atomic.Pointer[string]
	slow           atomic.Bool
	signals        chan os.Signal
	step           chan struct{} // a lock that can time out
	stop           func()
}

// Start begins to report. advice says how to resume or narrow the work. It is printed before the
// first progress line, and when SIGINT or SIGTERM ends the process. Call Stop before prompting.
func Start(sys *system.System, status, advice string) *Task {
	return start(sys, status, advice, sys.ProgressAfter, catchSignals(sys))
}

// StartWithoutSignals is Start for a command that handles signals itself.
func StartWithoutSignals(sys *system.System, status, advice string) *Task {
	return start(sys, status, advice, sys.ProgressAfter, make(chan os.Signal))
}

// StartWithoutProgress is Start for a command that prints its progress itself.
func StartWithoutProgress(sys *system.System, status, advice string) *Task {
	return start(sys, status, advice, 0, catchSignals(sys))
}

func catchSignals(sys *system.System) chan os.Signal {
	signals := make(chan os.Signal, 1)
	for _, sig := range []os.Signal{syscall.SIGINT, syscall.SIGTERM} {
		if sys.Raise != nil && !signal.Ignored(sig) {
			signal.Notify(signals, sig)
		}
	}
	return signals
}

func start(sys *system.System, status, advice string, after time.Duration, signals chan os.Signal) *Task {
	t := &Task{sys: sys, signals: signals, step: make(chan struct{}, 1)}
	t.status.Store(&status)
	t.advice.Store(&advice)
	var wg sync.WaitGroup
	t.stop = sync.OnceFunc(func() {
		signal.Stop(signals)
		close(signals) // run still receives a signal that has already arrived
		wg.Wait()
	})
	wg.Go(func() { t.run(after) })
	return t
}

// Setf replaces the text of the progress lines.
func (t *Task) Setf(format string, args ...any) { t.status.Store(new(fmt.Sprintf(format, args...))) }

// Advise replaces the advice.
func (t *Task) Advise(advice string) { t.advice.Store(&advice) }

// Uninterruptible runs a step that changes both the output and the advice, so that the two agree
// when a signal ends the process. A second signal ends it at once.
func (t *Task) Uninterruptible(step func() error) error {
	t.step <- struct{}{}
	defer func() { <-t.step }()
	return step()
}

// Watch returns a context whose operations set the progress lines.
func (t *Task) Watch(ctx context.Context) context.Context {
	return progress.NewContext(ctx, func(s progress.Step) {
		switch {
		case s.Total > 0:
			t.Setf("%s: %d%%", s.Phase, s.Percent())
		case s.Done > 0:
			t.Setf("%s: %d", s.Phase, s.Done)
		default:
			t.Setf("%s", s.Phase)
		}
	})
}

// Slow reports whether the task has lasted long enough to show progress.
func (t *Task) Slow() bool { return t.slow.Load() }

// Stop ends the reports. It may be called again.
func (t *Task) Stop() { t.stop() }

func (t *Task) run(after time.Duration) {
	began, interval := time.Now(), after
	for {
		var due <-chan time.Time
		if interval > 0 {
			due = time.After(interval)
		}
		select {
		case <-due:
			if !t.slow.Swap(true) {
				output.Row(t.sys.Stderr, "this takes a while, and you can interrupt it; "+*t.advice.Load())
			}
			output.Row(t.sys.Stderr, fmt.Sprintf("%s (%v)", *t.status.Load(), time.Since(began).Round(time.Second)))
			interval = min(2*interval, intervalGrowthMax*after)
		case sig, received := <-t.signals:
			if received {
				t.interrupt(sig)
			}
			return
		}
	}
}

func (t *Task) interrupt(sig os.Signal) {
	signal.Stop(t.signals)
	select {
	case t.step <- struct{}{}:
		defer func() { <-t.step }()
	case <-time.After(stepWaitMax):
		output.Row(t.sys.Stderr, "the output is blocked, so its last part is incomplete; resuming prints that part again")
	}
	output.Row(t.sys.Stderr, fmt.Sprintf("interrupted (%s); %s", *t.status.Load(), *t.advice.Load()))
	t.sys.Raise(sig)
}
