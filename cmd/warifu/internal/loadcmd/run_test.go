package loadcmd

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	warifu "github.com/warifu/warifu/sdk/go"
)

func TestLoadtestExitCodes(t *testing.T) {
	t.Parallel()
	var f runFlags
	f.client.Bind(&system.System{}, &cobra.Command{})
	for err, want := range map[error]int{
		warifu.ErrUnauthenticated: exit.Denied, warifu.ErrPermissionDenied: exit.Denied,
		warifu.ErrUnavailable: exit.Unavailable, warifu.ErrOverloaded: exit.Unavailable, io.ErrUnexpectedEOF: exit.Failed,
	} {
		if got := exit.CodeOf(f.withExitCode(errors.Join(fmt.Errorf("stream: %w", err)))); got != want {
			t.Errorf("%v: exit code %d, want %d", err, got, want)
		}
	}
}

// TestLoadtestKeepsTheReportBefore: of a full disk, half a report would be the only one.
func TestLoadtestKeepsTheReportBefore(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := filepath.Join(dir, "report.json")
	text := func(s string, err error) func(io.Writer) error {
		return func(w io.Writer) error {
			_, wrote := io.WriteString(w, s)
			return errors.Join(wrote, err)
		}
	}
	full := errors.New("the disk is full")
	for _, step := range []struct {
		write func(io.Writer) error
		want  error
	}{{text("first", nil), nil}, {text("sec", full), full}} {
		if err := writeReport(file, step.write); !errors.Is(err, step.want) {
			t.Fatalf("%v, want %v", err, step.want)
		}
		got, err := os.ReadFile(file)
		if err != nil || string(got) != "first" {
			t.Errorf("there is %q, %v", got, err)
		}
		info, err := os.Stat(file)
		if err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%v, %v", info, err)
		}
		if left, err := os.ReadDir(dir); err != nil || len(left) != 1 {
			t.Errorf("left behind: %v, %v", left, err)
		}
	}
}
