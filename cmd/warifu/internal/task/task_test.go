//go:build unix

package task

import (
	"bytes"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/progress"
)

// Progress starts after 2 s. The interval then doubles up to 8 s, which gives lines at 2, 6, 14 and 22 s.
// The last argument of Start is advice for a user who interrupts the task.
func TestOnlyASlowTaskPrintsProgress(t *testing.T) {
	t.Parallel()
	for duration, want := range map[time.Duration]string{
		time.Second:      "",
		23 * time.Second: "this takes a while, and you can interrupt it; try less\ncopying: 25% (2s)\ncopying: 25% (6s)\ncopying: 25% (14s)\ncopying: 25% (22s)\n",
	} {
		synctest.Test(t, func(t *testing.T) {
			var stderr bytes.Buffer
			task := StartWithoutSignals(&system.System{Stderr: &stderr, ProgressAfter: 2 * time.Second}, "starting", "try less")
			progress.Report(task.Watch(t.Context()), progress.Step{Phase: "copying", Done: 1, Total: 4})
			time.Sleep(duration)
			if task.Stop(); stderr.String() != want || task.Slow() != (want != "") {
				t.Errorf("after %v: slow %v, printed %q; want %q", duration, task.Slow(), &stderr, want)
			}
		})
	}
}

func TestSignalPrintsTheLatestAdviceAndIsRaisedAgain(t *testing.T) {
	t.Parallel()
	var stderr bytes.Buffer
	raised := make(chan os.Signal, 1)
	task := Start(&system.System{Stderr: &stderr, Raise: func(sig os.Signal) { raised <- sig }}, "listing", "start over")
	defer task.Stop()
	task.Advise("resume from 7")
	if err := syscall.Kill(os.Getpid(), syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if sig := <-raised; sig != syscall.SIGTERM || !strings.Contains(stderr.String(), "resume from 7") {
		t.Errorf("raised %v and printed %q, want SIGTERM and the latest advice", sig, &stderr)
	}
}
