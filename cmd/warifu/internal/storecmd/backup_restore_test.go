package storecmd

import (
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// An empty directory is what an unmounted volume looks like.
func TestBackupRequiresAnExistingStore(t *testing.T) {
	t.Parallel()
	c := dataCommand{sys: &system.System{Now: time.Now, Stdout: io.Discard}, data: t.TempDir()}
	backup := filepath.Join(t.TempDir(), "backup")
	if err := c.backUp(t.Context(), backup); exit.CodeOf(err) != exit.NotFound {
		t.Fatalf("got %v, want exit code %d", err, exit.NotFound)
	}
	if files, err := os.ReadDir(c.data); err != nil || len(files) > 0 {
		t.Fatalf("the data directory has %v (error %v), want it still empty", files, err)
	}
	if err := clitest.OpenEmbedded(t, c.data).Close(); err != nil {
		t.Fatal(err)
	}
	if err := c.backUp(t.Context(), backup); err != nil {
		t.Fatal(err)
	}
}
