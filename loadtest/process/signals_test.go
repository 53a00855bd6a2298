package process

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestProcessCanBePausedResumedAndKilledWhilePaused(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs /proc")
	}
	p, err := Start(t.Context(), "sleeper", t.TempDir(), nil, "sleep", "600")
	if err != nil {
		t.Fatal(err)
	}
	if err := p.Ended(); err != nil {
		t.Errorf("Ended of a running process = %v, want nil", err)
	}
	// state returns the proc(5) state letter. T means stopped.
	state := func() string {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.PID()))
		if err != nil {
			t.Fatal(err)
		}
		_, after, _ := strings.Cut(string(text), "State:\t")
		return after[:1]
	}
	if err := p.Pause(); err != nil {
		t.Fatal(err)
	}
	if got := state(); got != "T" {
		t.Errorf("state after Pause = %s, want T", got)
	}
	if err := p.Resume(); err != nil {
		t.Fatal(err)
	}
	for state() == "T" {
	}
	if err := errors.Join(p.Pause(), p.Kill()); err != nil {
		t.Errorf("kill a paused process: %v", err)
	}
	if err := p.Ended(); err == nil || !strings.Contains(err.Error(), "killed") {
		t.Errorf("Ended after Kill = %v, want an error that mentions the kill", err)
	}
	if err := errors.Join(p.Kill(), p.Pause(), p.Resume()); err != nil {
		t.Errorf("signals to an exited process: %v, want no error", err)
	}
}
