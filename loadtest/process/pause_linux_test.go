package process

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// asChild makes the test binary an idle child process. Unlike sleep(1), it has several threads.
const asChild = "GO_TEST_AS_CHILD"

func TestMain(m *testing.M) {
	if os.Getenv(asChild) != "" {
		_, _ = fmt.Fprintln(os.Stdout, "ready")
		time.Sleep(10 * time.Minute)
		return
	}
	m.Run()
}

func TestPauseWaitsForEveryThread(t *testing.T) {
	t.Parallel()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	p, err := Start(t.Context(), "child", t.TempDir(), []string{asChild + "=1"}, self)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := p.Kill(); err != nil {
			t.Error(err)
		}
	}()
	if _, err := p.AwaitOutput(t.Context(), "to start", firstLine); err != nil {
		t.Fatal(err)
	}
	for round := range 50 {
		for range 2 { // the second call finds a process that is already paused
			if err := p.Pause(); err != nil {
				t.Fatal(err)
			}
			if states := threadStates(t, p.PID()); len(states) < 2 || len(bytes.Trim(states, "T")) > 0 {
				t.Fatalf("round %d: thread states are %q, want several threads, all stopped (T)", round, states)
			}
		}
		if err := p.Resume(); err != nil {
			t.Fatal(err)
		}
	}
}

// threadStates returns the proc(5) state letter of each thread.
func threadStates(t *testing.T, pid int) []byte {
	t.Helper()
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid))
	if err != nil {
		t.Fatal(err)
	}
	states := make([]byte, len(files))
	for i, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		_, state, _ := bytes.Cut(text, []byte("State:\t"))
		states[i] = state[0]
	}
	return states
}
