package process

import (
	"os"
	"testing"
)

// The line is from /proc/PID/stat. The process name has spaces and parentheses. The CPU
// times are in ticks of 10 ms: 250 + 75 for the process, and 100 + 25 for its children.
func TestParseStatReadsParentAndCPUTimes(t *testing.T) {
	t.Parallel()
	line := "4711 (a) name (with) x 1 2) S 1 4711 4711 0 -1 4194560 100 0 0 0 250 75 100 25 20 0 9 0 1234 0 0"
	got, err := parseStat([]byte(line))
	if want := (stat{parent: 1, own: 3.25, children: 1.25}); err != nil || got != want {
		t.Errorf("stat = %+v, %v; want %+v", got, err, want)
	}
	for _, bad := range []string{"", "1 (x) S 1", "1 (x) S 1 2 3 4 5 6 7 8 9 10 eleven 12 13 14 15"} {
		if got, err := parseStat([]byte(bad)); err == nil {
			t.Errorf("parseStat(%q) = %+v, want an error", bad, got)
		}
	}
}

func TestCPUSecondsReadsTheCurrentProcess(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs /proc")
	}
	if got, err := CPUSeconds(os.Getpid()); err != nil || got < 0 {
		t.Errorf("CPUSeconds = %v, %v; want a time of at least 0", got, err)
	}
}

func TestFamilyCPUIncludesRunningAndExitedChildren(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs /proc")
	}
	// Spins until it has used 10 clock ticks (0.1 s) of CPU, whatever the machine's speed.
	const work = `while read -r stat </proc/self/stat && set -- $stat && [ $((${14} + ${15})) -lt 10 ]; do :; done`
	for name, script := range map[string]string{
		"exited child":  "(" + work + "); echo done; exec sleep 600",
		"running child": "trap 'kill $child; exit' TERM; (" + work + "; echo done; exec sleep 600) & child=$!; wait",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p, err := Start(t.Context(), "shell", t.TempDir(), nil, "/bin/sh", "-c", script)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := p.AwaitOutput(t.Context(), "to work", firstLine); err != nil {
				t.Fatal(err)
			}
			own, err := CPUSeconds(p.PID())
			if err != nil {
				t.Fatal(err)
			}
			family, err := FamilyCPUSeconds(p.PID())
			if err != nil || family < own+0.05 {
				t.Errorf("CPU time with children = %v s, %v; want at least 0.05 s more than the parent's %v s", family, err, own)
			}
			if err := p.Stop(); err != nil {
				t.Error(err)
			}
		})
	}
	if _, err := FamilyCPUSeconds(1 << 30); err == nil {
		t.Error("FamilyCPUSeconds succeeded for an unknown PID")
	}
}
