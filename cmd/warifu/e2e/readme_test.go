package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// readmeBlocks returns the README's code blocks of a language.
func readmeBlocks(t *testing.T, language string) []string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repoRoot, "README.md"))
	if err != nil {
		t.Fatal(err)
	}
	var found []string
	for _, m := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(string(text), -1) {
		found = append(found, m[1])
	}
	if len(found) == 0 {
		t.Fatalf("the README has no %s blocks", language)
	}
	return found
}

// The README's commands run in order, in one shell, against a server with the README's data directory.
func TestREADMECommands(t *testing.T) {
	t.Parallel()
	f, server := newDevWorkDir(t)
	if testing.Short() {
		f.provideCurl()
	}
	f.followREADME(server, server)
}

// followREADME runs the README's script: claims and other commands on one
// server, the completion on another, which may be the same.
func (f *workDir) followREADME(claims, completion *process) {
	t := f.t
	t.Helper()
	if err := os.Mkdir(f.path("bin"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(f.path("warifu"), f.path("bin/warifu")); err != nil {
		t.Fatal(err)
	}
	script := strings.Join(readmeBlocks(t, "sh"), "\n")
	const address = "http://127.0.0.1:8080"
	if strings.Count(script, address) != 2 {
		t.Fatal("the README no longer uses the address of make run twice: to claim and to complete")
	}
	script = strings.Replace(script, address, claims.url, 1)
	script = strings.Replace(script, address, completion.url, 1)
	// Replies of the API end in no newline.
	script = strings.ReplaceAll(script, "curl -sS", `curl -w '\n' -sS`)
	got := f.sh(script)
	if got.Code != 0 {
		t.Fatalf("the README's script = %+v, want exit code 0", got)
	}
	order := regexp.MustCompile(`(DECISION|STATUS)_[A-Z_]+`).FindAllString(got.Stdout, -1)
	want := "DECISION_GRANTED DECISION_IN_PROGRESS STATUS_OK DECISION_DUPLICATE"
	if strings.Join(order, " ") != want {
		t.Errorf("responses = %v, want %s\n%s", order, want, got.Stdout)
	}
	lines := strings.Split(got.Stdout, "\n")
	for i := range lines { // the README runs `date` twice, and the second is a replay
		if strings.HasPrefix(lines[i], "reports: COMPLETED") {
			if lines[i-1] != lines[i-2] || lines[i-1] == "" {
				t.Errorf("once printed %q and then %q, want the same date", lines[i-2], lines[i-1])
			}
			return
		}
	}
	t.Errorf("claims explain printed no history: %s", got.Stdout)
}

// The program is pasted into a new module. A comment after each `go run .` gives its expected output.
func TestREADMEProgramRunsOnceAndThenReplays(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: builds a program in a new module")
	}
	t.Parallel()
	f, server := newDevWorkDir(t)
	program, script := readmeBlocks(t, "go")[0], readmeBlocks(t, "shell")[0]
	if lines := len(strings.Fields(regexp.MustCompile(`(?m)^.*\S.*$`).ReplaceAllString(program, "line"))); lines > 20 {
		t.Errorf("the program has %d lines that are not empty; the README promises 20", lines)
	}
	for old, replacement := range map[string]string{"http://127.0.0.1:8080": server.url, "$warifu/warifu-data": "../warifu-data"} {
		if strings.Count(script, old) != 1 {
			t.Fatalf("the README no longer contains %s exactly once", old)
		}
		script = strings.ReplaceAll(script, old, replacement)
	}
	f.newModule("first", program)
	got := f.runToExit(f.inModule("first", "sh", "-eu", "-c", script))
	var want []string
	for _, m := range regexp.MustCompile(`(?m)^go run \. # (.*)$`).FindAllStringSubmatch(script, -1) {
		want = append(want, m[1]+"\n")
	}
	if got.Code != 0 || len(want) != 2 || got.Stdout != strings.Join(want, "") {
		t.Fatalf("result = %+v, want exit code 0 and the output %q", got, want)
	}
}

// newModule creates a user's module directory. It copies this repository's go.sum, so that the
// test needs no checksum database.
func (f *workDir) newModule(name, program string) {
	f.t.Helper()
	checkout, err := filepath.Abs(repoRoot)
	if err != nil {
		f.t.Fatal(err)
	}
	f.setenv("warifu="+checkout, "XDG_CONFIG_HOME="+os.Getenv("XDG_CONFIG_HOME")) // the go command has its settings there
	f.timeout = buildTimeout
	if err := os.Mkdir(f.path(name), 0o700); err != nil {
		f.t.Fatal(err)
	}
	sums, err := os.ReadFile(filepath.Join(repoRoot, "go.sum"))
	if err != nil {
		f.t.Fatal(err)
	}
	f.write(filepath.Join(name, "go.sum"), string(sums))
	f.write(filepath.Join(name, "main.go"), program)
}

func (f *workDir) inModule(name, command string, args ...string) *exec.Cmd {
	cmd := f.command(command, args...)
	cmd.Dir = f.path(name)
	return cmd
}
