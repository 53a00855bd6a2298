package cli

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

type fullDevice struct{}

func (fullDevice) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

func (f *fakeAPI) runWithFullStdout(tempDir string, args ...string) clitest.Outcome {
	var stderr strings.Builder
	code := Run(f.t.Context(), system.System{
		Args: args, Environ: append([]string{"TMPDIR=" + tempDir}, f.env...), Stdin: strings.NewReader(""), Stdout: fullDevice{}, Stderr: &stderr,
		Now: func() time.Time { return fakeNow },
	})
	return clitest.Outcome{Stderr: stderr.String(), Code: code}
}

func TestKeyThatCannotBePrintedIsSavedToAPrivateFile(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	for _, c := range []struct{ command, secret, recovery string }{
		{"keys create --scope claim --reason r -o json", "wf_live_key1_secret_sum", "keys revoke"},
		{"keys rotate key1 --overlap 0s --yes --reason r", "wf_live_key9_secret_sum", "keys bootstrap --force"},
	} {
		dir := t.TempDir()
		got := f.runWithFullStdout(dir, strings.Fields(c.command)...)
		saved, err := os.ReadDir(dir)
		if err != nil || len(saved) != 1 || strings.Contains(got.Stderr, c.secret) {
			t.Fatalf("%s saved %v, %v; want one file, and no secret in %q", c.command, saved, err, got.Stderr)
		}
		path := filepath.Join(dir, saved[0].Name())
		got.Want(t, exit.Failed, "", path)
		wantKeyFile(t, path, c.secret)
		f.runWithFullStdout(filepath.Join(dir, "missing"), strings.Fields(c.command)...).Want(t, exit.Failed, "", c.recovery)
	}
}

func TestShredOfAnUndeclaredConsumerNamesTheAlternatives(t *testing.T) {
	t.Parallel()
	got := newFakeAPI(t).run("results", "shred", "--consumer", "undeclared", "--reason", "r", "--yes")
	got.Want(t, exit.NotFound, "", "consumers put undeclared")
	got.Want(t, exit.NotFound, "", "--all")
}
