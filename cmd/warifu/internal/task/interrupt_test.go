package task

import (
	"io"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// A Task is a long command. It catches a signal, prints advice on how to resume, and raises the signal again.
func TestSignalWaitsUpTo5sForAnUninterruptibleStep(t *testing.T) {
	// Each row maps a step's duration to the delay before the signal is raised again.
	for step, want := range map[time.Duration]time.Duration{time.Second: time.Second, time.Hour: 5 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			start, raisedAfter := time.Now(), time.Duration(-1)
			sys := &system.System{Stderr: io.Discard, Raise: func(os.Signal) { raisedAfter = time.Since(start) }}
			task := &Task{sys: sys, step: make(chan struct{}, 1)}
			task.Setf("listing")
			task.Advise("resume")
			var printing sync.WaitGroup
			printing.Go(func() {
				_ = task.Uninterruptible(func() error { time.Sleep(step); return nil }) // the step cannot fail
			})
			synctest.Wait()
			task.interrupt(os.Interrupt)
			if printing.Wait(); raisedAfter != want {
				t.Errorf("a step of %v: raised after %v, want %v", step, raisedAfter, want)
			}
		})
	}
}
