package ciscripts

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const root = "../.."

func readFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, name))
	must(t, err)
	return string(text)
}

// goFiles returns the paths of the Go files in all modules of the repository.
func goFiles(t *testing.T) (names []string) {
	t.Helper()
	must(t, fs.WalkDir(os.DirFS(root), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (entry.Name() == "node_modules" || name != "." && strings.HasPrefix(entry.Name(), ".")):
			return fs.SkipDir
		case strings.HasSuffix(name, ".go"):
			names = append(names, name)
		}
		return nil
	}))
	if len(names) == 0 {
		t.Fatal("found no Go files")
	}
	return names
}

func makefiles(t *testing.T) string {
	t.Helper()
	return readFile(t, "Makefile") + readFile(t, ".ci/tiers.mk")
}

// runMake leaves out the variables of the make that runs this test, such as ARGS and SKIP_STEPS.
func runMake(t *testing.T, args ...string) string {
	t.Helper()
	makefiles(t) // makes a cached result depend on them
	cmd := exec.CommandContext(t.Context(), "make", append([]string{"--no-print-directory", "-C", root}, args...)...)
	cmd.Env = slices.DeleteFunc(os.Environ(), func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		return name != "PATH" && name != "HOME" && !strings.HasPrefix(name, "GO") && !strings.HasPrefix(name, "XDG_")
	})
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("make %q: %v\n%s", args, err, &stderr)
	}
	return string(out)
}

// plan is what a tier would run.
type plan struct {
	steps    []string
	commands []string
}

// planOf follows the calls of .ci/steps through dry runs of make, starting from the given commands.
func planOf(t *testing.T, commands string) plan {
	t.Helper()
	var p plan
	for {
		var next []string
		for line := range strings.Lines(strings.ReplaceAll(commands, "\\\n", " ")) {
			p.commands = append(p.commands, strings.TrimSpace(line))
			if _, lanes, ok := strings.Cut(line, ".ci/steps "); ok {
				next = append(next, strings.Fields(strings.ReplaceAll(lanes, "'", ""))...)
			}
		}
		if len(next) == 0 {
			return p
		}
		p.steps = append(p.steps, next...)
		commands = runMake(t, append([]string{"--dry-run"}, next...)...)
	}
}

func fullPlan(t *testing.T) plan {
	t.Helper()
	return planOf(t, runMake(t, "--dry-run", "test-full"))
}

func ciPlan(t *testing.T) plan {
	t.Helper()
	return planOf(t, readFile(t, ".ci/run"))
}
