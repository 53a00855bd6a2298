package pgtest

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestMakeDirCleansUpAfterAnError(t *testing.T) {
	t.Parallel()
	// The parent is so long that the directory fits in PATH_MAX and its "data" child does not.
	parent := t.TempDir()
	for length := syscall.PathMax - len("/pgtest-1234567890/d"); len(parent) < length; {
		parent = filepath.Join(parent, strings.Repeat("d", min(200, length-len(parent))))
	}
	if err := os.MkdirAll(parent, 0o700); err != nil {
		t.Fatal(err)
	}
	created := 0
	const tries = 10 // the random part of the name varies in length
	for range tries {
		if _, err := makeDir(parent, account{}); err == nil {
			created++
		} else if !errors.Is(err, syscall.ENAMETOOLONG) {
			t.Fatalf("makeDir = %v, want ENAMETOOLONG", err)
		}
	}
	if left, err := os.ReadDir(parent); err != nil || len(left) != created || created == tries {
		t.Errorf("%d of %d calls succeeded and left %d directories (%v); want some failures, and one directory per success", created, tries, len(left), err)
	}
}
