package client

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// Deleting the last context by hand leaves a key without a value.
func TestContextsFileWithoutEntriesReadsAsAnEmptyMap(t *testing.T) {
	t.Parallel()
	home := t.TempDir()
	if err := os.Mkdir(filepath.Join(home, "warifu"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(home, "warifu", "contexts.yaml"), []byte("contexts:\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	file, err := ReadContexts(&system.System{Environ: []string{"XDG_CONFIG_HOME=" + home}})
	if err != nil {
		t.Fatal(err)
	}
	if file.Contexts == nil {
		t.Fatal("the map is nil, so 'context add' would panic")
	}
}
