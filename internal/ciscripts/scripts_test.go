package ciscripts

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// script returns a command that runs a script of .ci in dir.
func script(t *testing.T, dir, name string, args ...string) *exec.Cmd {
	t.Helper()
	path, err := filepath.Abs(filepath.Join("../../.ci", name))
	must(t, err)
	_, err = os.Stat(path) // makes a cached result depend on the script
	must(t, err)
	cmd := exec.CommandContext(t.Context(), path, args...)
	cmd.Dir, cmd.Env = dir, []string{"PATH=" + os.Getenv("PATH")}
	return cmd
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// .ci/steps runs its arguments, called lanes, in parallel. A lane is a list of make targets that run in
// order and stop at the first failure.
func TestStepsFailIfAnyLaneFails(t *testing.T) {
	t.Parallel()
	const makefile = "good: ; @touch good\nbad: ; @false\nlater: ; @touch later\n"
	for _, tc := range []struct {
		lanes []string
		pass  bool
	}{
		{[]string{"good later", "good"}, true},
		{[]string{"bad later", "good"}, false},
		{[]string{"good", "good bad later"}, false},
		{[]string{"unknown later"}, false},
	} {
		dir := t.TempDir()
		must(t, os.WriteFile(filepath.Join(dir, "Makefile"), []byte(makefile), 0o600))
		out, err := script(t, dir, "steps", tc.lanes...).CombinedOutput()
		_, laterErr := os.Stat(filepath.Join(dir, "later"))
		if (err == nil) != tc.pass || (laterErr == nil) != tc.pass {
			t.Errorf("%q: error %v, last target ran: %v; want success and the last target = %v\n%s", tc.lanes, err, laterErr == nil, tc.pass, out)
		}
	}
}

func TestStepsLeaveOutSkippedTargets(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "Makefile"), []byte("go-test: ; @false\ntest: ; @touch test\n"), 0o600))
	cmd := script(t, dir, "steps", "go-test test")
	cmd.Env = append(cmd.Env, "SKIP_STEPS=go-test")
	out, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "skipped go-test") {
		t.Errorf("error %v, want success and a line about the skipped target:\n%s", err, out)
	}
	_, err = os.Stat(filepath.Join(dir, "test"))
	must(t, err)
}

func TestQuietStepsPrintCountsAndOnlyTheOutputOfFailures(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	const passed = "ok  \ta\t1s\nok  \tb\t(cached)\nok  \tc\t1s [no tests to run]\n\x1b[2m      Tests \x1b[32m31 passed\x1b[39m (31)\nnoise\n"
	must(t, os.WriteFile(filepath.Join(dir, "output"), []byte(passed), 0o600))
	must(t, os.WriteFile(filepath.Join(dir, "Makefile"), []byte("good: ; @cat output\nbad: ; @echo reason; seq 20; false\n"), 0o600))
	cmd := script(t, dir, "steps", "good bad")
	cmd.Env = append(cmd.Env, "QUIET=1")
	out, err := cmd.CombinedOutput()
	if err == nil || strings.Contains(string(out), "noise") {
		t.Errorf("error %v, want a failure, and no output of the target that passed:\n%s", err, out)
	}
	for _, want := range []string{" 2 Go packages passed", " 31 TypeScript tests passed", "bad| reason"} {
		if !strings.Contains(string(out), want) {
			t.Errorf("the output lacks %q:\n%s", want, out)
		}
	}
}

// A CI service may keep only the end of the output.
func TestStepsEndWithTheFailedTests(t *testing.T) {
	t.Parallel()
	failures := []string{
		"--- FAIL: TestOrder (0.21s)", "    order_test.go:136: effects = [b]", "FAIL\texample.com/orders\t21.2s",
		"panic: test timed out after 15m0s", "\x1b[1m FAIL \x1b[22m test/breaker.test.ts",
	}
	out := runFailingStep(t, strings.Join(failures, "\n")+strings.Repeat("\nok a FAIL_OPEN client", 100))
	const prefix = "\nouter| inner| "
	if want := prefix + strings.Join(failures, prefix) + "\n"; !strings.HasSuffix(out, want) {
		t.Errorf("the output does not end with %q:\n%s", want, out)
	}
}

// Linters and shell scripts name no failed test.
func TestStepsEndWithTheLastOutputOfOtherFailures(t *testing.T) {
	t.Parallel()
	const reason = "image: the server exited during startup"
	out := runFailingStep(t, strings.Repeat("progress\n", 100)+reason+"\n")
	_, end, _ := strings.Cut(out[strings.LastIndex(out, "\nFAILED  outer")+1:], "\n")
	if !strings.Contains(end, "outer| inner| "+reason) || strings.Count(end, "\n") > 12 {
		t.Errorf("after the summary, want at most 12 lines that include %q:\n%s", reason, end)
	}
}

// pytest prints a whole assertion after the name of its test.
func TestStepsEndWithTheNameAndTheErrorOfAFailedPythonTest(t *testing.T) {
	t.Parallel()
	const name, reason = "FAILED tests/test_orders.py::test_burst", "LoopExit: This operation would block forever"
	out := runFailingStep(t, name+" - assert (1, 2)\n"+strings.Repeat("  a frame\n", 100)+reason+"\n")
	end := out[strings.LastIndex(out, "\nFAILED  outer"):]
	for _, want := range []string{name, reason} {
		if !strings.Contains(end, "outer| inner| "+want) {
			t.Errorf("after the summary, the output lacks %q:\n%s", want, end)
		}
	}
}

// runFailingStep returns what two nested scripts print when the inner step prints output and fails.
func runFailingStep(t *testing.T, output string) string {
	t.Helper()
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "output"), []byte(output), 0o600))
	cmd := script(t, dir, "steps", "outer")
	makefile := "outer: ; @'" + cmd.Path + "' inner\ninner: ; @cat output; false\n"
	must(t, os.WriteFile(filepath.Join(dir, "Makefile"), []byte(makefile), 0o600))
	out, err := cmd.CombinedOutput()
	if err == nil {
		t.Error("the script succeeded although a step failed")
	}
	return string(out)
}

func TestConcurrentInstallsDoNotRaceForTheAptLock(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs Debian")
	}
	t.Parallel()
	// PATH holds only this directory, so the programs below are missing and the real apt is not found.
	bin := t.TempDir()
	for _, name := range []string{"bash", "env", "flock", "mktemp", "mkdir", "rmdir", "rm", "ln", "sleep", "tail"} {
		path, err := exec.LookPath(name)
		must(t, err)
		must(t, os.Symlink(path, filepath.Join(bin, name)))
	}
	for name, body := range map[string]string{
		"id": "echo 0",
		// Like apt, it fails at once if another instance holds the lock.
		"apt-get": `mkdir lock || exit 100; sleep 0.2; [ "$1" != install ] || ln -s id "${!#}"; rmdir lock`,
	} {
		must(t, os.WriteFile(filepath.Join(bin, name), []byte("#!/usr/bin/env bash\n"+body), 0o700))
	}
	var group sync.WaitGroup
	for _, program := range []string{"make", "git", "git", "buildah"} {
		cmd := script(t, bin, "install", program)
		cmd.Env = []string{"PATH=" + bin}
		group.Go(func() {
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("install %s: %v\n%s", program, err, out)
			}
		})
	}
	group.Wait()
}
