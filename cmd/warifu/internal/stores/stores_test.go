package stores

import (
	"os"
	"path/filepath"
	"testing"
)

func TestExistsTakesThePathLiterally(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	dir := filepath.Join(root, "data[1]")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "STORE"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if !Exists(dir) {
		t.Error("the store in data[1] was not found")
	}
	if Exists(filepath.Join(root, "data*")) {
		t.Error("found a store in data*, which does not exist")
	}
}
