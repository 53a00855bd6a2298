package e2e

import (
	"path/filepath"
	"testing"
)

// A FIFO that was opened for writing, and whose only reader is closed, acts as a broken pipe.
func TestRotatedKeySurvivesABrokenPipe(t *testing.T) {
	t.Parallel()
	f, _ := newDevWorkDir(t)
	f.warifu("keys", "create", "--scope", "claim", "--reason", "test", "--out", f.path("old.key")).Want(t, 0, "", "")
	got := f.sh(`mkdir tmp; mkfifo pipe; exec 3<>pipe 4>pipe 3<&-
TMPDIR=$PWD/tmp ./warifu keys rotate "$(cut -d_ -f3 old.key)" --overlap 0s --yes --reason test >&4 || echo code $?`)
	saved, err := filepath.Glob(f.path("tmp/*"))
	if err != nil || len(saved) != 1 || got.Stdout != "code 1\n" {
		t.Fatalf("saved %v, %v; want one file and exit code 1: %+v", saved, err, got)
	}
	f.once("e", []string{"--api-key-file", saved[0]}, "echo effect").Want(t, 0, "effect", "")
}
