package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// blocks returns the README's code blocks of a language.
func blocks(t *testing.T, language string) []string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, "README.md"))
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

// TestREADMECommands runs what the README says, in its order and in one shell,
// against a server with the README's data folder.
func TestREADMECommands(t *testing.T) {
	t.Parallel()
	f, server := onceFolder(t)
	if testing.Short() {
		f.provideCurl()
	}
	f.followREADME(server, server)
}

// followREADME runs the README's script: claims and other commands on one
// server, the completion on another, which may be the same.
func (f *folder) followREADME(claims, completion *process) {
	t := f.t
	t.Helper()
	if err := os.Mkdir(f.path("bin"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(f.path("warifu"), f.path("bin/warifu")); err != nil {
		t.Fatal(err)
	}
	script := strings.Join(blocks(t, "sh"), "\n")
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
		t.Fatalf("%+v", got)
	}
	order := regexp.MustCompile(`(DECISION|STATUS)_[A-Z_]+`).FindAllString(got.Stdout, -1)
	want := "DECISION_GRANTED DECISION_IN_PROGRESS STATUS_OK DECISION_DUPLICATE"
	if strings.Join(order, " ") != want {
		t.Errorf("answers are %v, want %s\n%s", order, want, got.Stdout)
	}
	lines := strings.Split(got.Stdout, "\n")
	for i := range lines { // `date` twice: the second is the first
		if strings.HasPrefix(lines[i], "reports: COMPLETED") {
			if lines[i-1] != lines[i-2] || lines[i-1] == "" {
				t.Errorf("once printed %q, then %q", lines[i-2], lines[i-1])
			}
			return
		}
	}
	t.Errorf("claims explain printed no history: %s", got.Stdout)
}

// TestREADMEProgram pastes the README's program into a new module and follows the
// README: one effect and one replay. Each command says what it prints.
func TestREADMEProgram(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: builds a program in a new module")
	}
	t.Parallel()
	f, server := onceFolder(t)
	program, script := blocks(t, "go")[0], blocks(t, "shell")[0]
	if lines := len(strings.Fields(regexp.MustCompile(`(?m)^.*\S.*$`).ReplaceAllString(program, "line"))); lines > 20 {
		t.Errorf("the program has %d lines that are not empty; the README promises 20", lines)
	}
	for old, now := range map[string]string{"http://127.0.0.1:8080": server.url, "$warifu/warifu-data": "../warifu-data"} {
		if strings.Count(script, old) != 1 {
			t.Fatalf("the README no longer says %s", old)
		}
		script = strings.ReplaceAll(script, old, now)
	}
	f.newModule("first", program)
	got := f.finish(f.inModule("first", "sh", "-eu", "-c", script))
	var want []string
	for _, m := range regexp.MustCompile(`(?m)^go run \. # (.*)$`).FindAllStringSubmatch(script, -1) {
		want = append(want, m[1]+"\n")
	}
	if got.Code != 0 || len(want) != 2 || got.Stdout != strings.Join(want, "") {
		t.Fatalf("%+v; want %q", got, want)
	}
}

// newModule makes a folder of a stranger's own, which knows our checksums: a test
// asks nobody else for them.
func (f *folder) newModule(name, program string) {
	f.t.Helper()
	checkout, err := filepath.Abs(root)
	if err != nil {
		f.t.Fatal(err)
	}
	f.setenv("warifu="+checkout, "XDG_CONFIG_HOME="+os.Getenv("XDG_CONFIG_HOME")) // the go command has its settings there
	f.patience = buildPatience
	if err := os.Mkdir(f.path(name), 0o700); err != nil {
		f.t.Fatal(err)
	}
	sums, err := os.ReadFile(filepath.Join(root, "go.sum"))
	if err != nil {
		f.t.Fatal(err)
	}
	f.write(filepath.Join(name, "go.sum"), string(sums))
	f.write(filepath.Join(name, "main.go"), program)
}

func (f *folder) inModule(name, command string, args ...string) *exec.Cmd {
	cmd := f.command(command, args...)
	cmd.Dir = f.path(name)
	return cmd
}
