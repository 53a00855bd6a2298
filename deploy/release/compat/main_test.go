package compat

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/warifu/warifu/internal/releasebreaks"
	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/internal/testbinary"
)

const module = "github.com/warifu/warifu"

// tree is a source tree and the binary built from it.
type tree struct{ dir, binary string }

// adapters returns the relative directories of the broker and framework modules.
func (tr tree) adapters(t *testing.T) []string {
	t.Helper()
	files, err := fs.Glob(os.DirFS(tr.dir), "sdk/go/*/*/go.mod")
	if err != nil || len(files) == 0 {
		t.Fatalf("no adapter modules in %s: %v", tr.dir, err)
	}
	var dirs []string
	for _, file := range files {
		if dir := filepath.Dir(file); filepath.Base(dir) != "conformance" { // test suites
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// TestMain sets these.
var released, current tree

func TestMain(m *testing.M) {
	if err := buildTrees(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	m.Run()
}

func buildTrees() error {
	root, err := filepath.Abs("../../..")
	if err != nil {
		return err
	}
	dir, err := output(command(root, nil, filepath.Join(root, "deploy/release/checkout.sh")))
	if err != nil {
		return err
	}
	released = tree{dir, filepath.Join(dir, "bin/warifu")}
	current.dir = root
	current.binary, err = testbinary.Build()
	return err
}

// requireListed fails unless deploy/release/breaks lists exactly these breaks of the kind.
func requireListed(t *testing.T, kind string, breaks []string) {
	t.Helper()
	if err := releasebreaks.Check(current.dir, kind, breaks); err != nil {
		t.Error(err)
	}
}

// command drops inherited WARIFU_ variables, because warifu rejects unknown ones.
func command(dir string, env []string, name string, args ...string) *exec.Cmd {
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	cmd.Env = subprocess.Environ(env...)
	return cmd
}

// output runs cmd and returns its trimmed standard output.
func output(cmd *exec.Cmd) (string, error) {
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("%s: %w\n%s%s", cmd, err, &stdout, &stderr)
	}
	return strings.TrimSpace(stdout.String()), nil
}

// run is output for a command that must succeed.
func run(t *testing.T, dir string, env []string, name string, args ...string) string {
	t.Helper()
	out, err := output(command(dir, env, name, args...))
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func writeFile(t *testing.T, name, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func readFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
