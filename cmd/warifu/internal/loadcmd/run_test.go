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

func TestWrappedSDKErrorsMapToExitCodes(t *testing.T) {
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

// On a full disk, a partial report must not replace the only complete one.
func TestFailedWriteKeepsThePreviousReport(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := filepath.Join(dir, "report.json")
	writeThenReturn := func(s string, err error) func(io.Writer) error {
		return func(w io.Writer) error {
			_, writeErr := io.WriteString(w, s)
			return errors.Join(writeErr, err)
		}
	}
	full := errors.New("the disk is full")
	for _, step := range []struct {
		write func(io.Writer) error
		want  error
	}{{writeThenReturn("first", nil), nil}, {writeThenReturn("sec", full), full}} {
		if err := writeReport(file, step.write); !errors.Is(err, step.want) {
			t.Fatalf("writeReport = %v, want %v", err, step.want)
		}
		got, err := os.ReadFile(file)
		if err != nil || string(got) != "first" {
			t.Errorf("the file has %q (error %v), want the first report", got, err)
		}
		info, err := os.Stat(file)
		if err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("file info %v, error %v; want mode 0600", info, err)
		}
		if left, err := os.ReadDir(dir); err != nil || len(left) != 1 {
			t.Errorf("the directory has %v (error %v), want only the report", left, err)
		}
	}
}
