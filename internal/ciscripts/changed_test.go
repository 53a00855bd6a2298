package ciscripts

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// checkout is a git repository with a committed copy of .ci/changed and its rules. That script prints the
// CI steps that the changes since a base commit cannot affect.
type checkout struct {
	t     *testing.T
	dir   string
	steps []string
}

// fullSteps returns the steps among which make test-changed chooses.
func fullSteps(t *testing.T) []string {
	t.Helper()
	out := runMake(t, "--dry-run", "test-changed", "BASE=HEAD", "MAKE=true")
	return strings.Fields(submatches(t, `\.ci/changed \S+ ([^)]+)\)`, out)[0])
}

func newCheckout(t *testing.T, steps []string) *checkout {
	t.Helper()
	c := &checkout{t, t.TempDir(), steps}
	for _, name := range []string{".ci/changed", ".ci/changed.rules", ".gitignore"} {
		c.write(name, readFile(t, name))
	}
	c.write("deploy/helm/values.yaml", "replicas: 2\n")
	c.git("init", "--quiet")
	c.commit()
	c.git("tag", "base")
	return c
}

func (c *checkout) write(name, text string) {
	c.t.Helper()
	name = filepath.Join(c.dir, name)
	must(c.t, os.MkdirAll(filepath.Dir(name), 0o700))
	must(c.t, os.WriteFile(name, []byte(text), 0o600))
}

func (c *checkout) command(name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(c.t.Context(), name, args...)
	cmd.Dir, cmd.Env = c.dir, []string{"PATH=" + os.Getenv("PATH")}
	return cmd
}

func (c *checkout) git(args ...string) {
	c.t.Helper()
	identity := []string{"-c", "user.name=test", "-c", "user.email=test@example.com"}
	if out, err := c.command("git", append(identity, args...)...).CombinedOutput(); err != nil {
		c.t.Fatalf("git %q: %v\n%s", args, err, out)
	}
}

func (c *checkout) commit() {
	c.t.Helper()
	c.git("add", "--all")
	c.git("commit", "--quiet", "--message", "change")
}

func (c *checkout) changed(base string) *exec.Cmd {
	return c.command("bash", append([]string{".ci/changed", base}, c.steps...)...)
}

// selected returns the steps to run, and checks that the script names each step that it skips.
func (c *checkout) selected() []string {
	c.t.Helper()
	var stderr strings.Builder
	cmd := c.changed("base")
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		c.t.Fatalf("%v\n%s", err, &stderr)
	}
	skipped := strings.Fields(string(out))
	for _, step := range skipped {
		if !strings.Contains(stderr.String(), "skip    "+step+" ") {
			c.t.Errorf("the script skips %s without reporting it:\n%s", step, &stderr)
		}
	}
	return slices.DeleteFunc(slices.Clone(c.steps), func(step string) bool { return slices.Contains(skipped, step) })
}

func TestChangedFileSelectsTheStepsThatReadIt(t *testing.T) {
	t.Parallel()
	steps := fullSteps(t)
	// run and skip list some of the steps that a change to the file must select and must skip.
	for _, tc := range []struct{ file, run, skip string }{
		{"docs/build/kafka.md", "test go-race broker-test", "helm-check upgrade-check"},
		{"docs/docs.go", "fmt-check lint go-race", "helm-check"},
		{"README.md", "test go-race ts-release", "broker-test lint"},
		{"deploy/helm/warifu/a name with spaces.yaml", "helm-check release-check", "terraform-check go-race"},
		{"sdk/go/brokers/kafka/kafka.go", "broker-test lint compat-check", "console-e2e helm-check"},
		{"sdk/go/brokers/conformance/kafka_test.go", "broker-test", "go-race"},
		{"sdk/go/idemhttp/idemecho5/echo.go", "framework-test", "broker-test"},
		{"sdk/go/inbox/sql/postgres.sql", "sql-check upgrade-check ts-integration", "workflow-check"},
		{"sdk/go/internal/attempts/queries/add.sql", "sql-check", "ts-lint"},
		{"sdk/typescript/src/client.ts", "ts-extended ts-integration broker-test", "terraform-check"},
		{"sdk/vectors/failopen.json", "test ts-integration", "sql-check"},
		{"server/console/app/src/App.tsx", "console-check console-e2e", "go-race"},
		{"server/server_test.go", "test go-race", "broker-test helm-check"},
		{"storage/claim/claim.go", "simulation upgrade-check broker-test helm-check", "console-lint"},
		{"storage/sqlstore/migrations/0008.sql", "sql-check upgrade-check", "ts-lint"},
		{"bin/warifu", "", strings.Join(steps, " ")}, // git ignores it
		{"go.mod", strings.Join(steps, " "), ""},
		{"new-directory/file", strings.Join(steps, " "), ""},
	} {
		c := newCheckout(t, steps)
		c.write(tc.file, "changed")
		got := c.selected()
		for step := range strings.FieldsSeq(tc.run) {
			if !slices.Contains(got, step) {
				t.Errorf("%s selects %v, want %s too", tc.file, got, step)
			}
		}
		for step := range strings.FieldsSeq(tc.skip) {
			if slices.Contains(got, step) {
				t.Errorf("%s selects %s, want it skipped", tc.file, step)
			}
		}
	}
}

func TestEveryKindOfChangeSelectsSteps(t *testing.T) {
	t.Parallel()
	const file = "deploy/helm/values.yaml"
	steps := fullSteps(t)
	for name, change := range map[string]func(*checkout){
		"edited":    func(c *checkout) { c.write(file, "changed") },
		"committed": func(c *checkout) { c.write(file, "changed"); c.commit() },
		"deleted":   func(c *checkout) { c.git("rm", "--quiet", file) },
		"renamed":   func(c *checkout) { c.git("mv", file, "README.md"); c.commit() },
	} {
		c := newCheckout(t, steps)
		change(c)
		if got := c.selected(); !slices.Contains(got, "helm-check") {
			t.Errorf("the %s file selects %v, want helm-check too", name, got)
		}
	}
}

func TestChangedRejectsAnUnknownCommitOrStep(t *testing.T) {
	t.Parallel()
	c := newCheckout(t, fullSteps(t))
	wantUsageError := func(base string) {
		t.Helper()
		out, err := c.changed(base).Output()
		if failed, ok := errors.AsType[*exec.ExitError](err); !ok || failed.ExitCode() != 2 || len(out) > 0 {
			t.Errorf("base %q: printed %q with error %v, want exit code 2 and no steps", base, out, err)
		}
	}
	for _, base := range []string{"", "no-such-branch", "--all"} {
		wantUsageError(base)
	}
	c.write(".ci/changed.rules", "docs/* no-such-step\n")
	wantUsageError("base")
}

func TestChangedChoosesAmongAllStepsOfTheFullTier(t *testing.T) {
	t.Parallel()
	skipAll := "SKIP_STEPS=" + strings.Join(fullSteps(t), " ")
	if left := planOf(t, runMake(t, "--dry-run", "test-full", skipAll)).steps; len(left) > 0 {
		t.Errorf("with every step skipped, make test-full still runs %v", left)
	}
	if got := planOf(t, runMake(t, "--dry-run", "test-full", strings.Replace(skipAll, " helm-check", "", 1))).steps; got[0] != "test-deploy" {
		t.Errorf("with only helm-check left, make test-full runs %v, want test-deploy first", got)
	}
}
