package once

import (
	"path/filepath"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

func TestLookPathDistinguishesMissingFromNotExecutable(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for name, want := range map[string]int{
		"warifu-no-such-command":         exit.OnceNotFound,
		filepath.Join(dir, "missing.sh"): exit.OnceNotFound,
		dir:                              exit.OnceNotExecutable,
	} {
		if _, err := lookPath(name); exit.CodeOf(err) != want {
			t.Errorf("%s: exit code %d (%v), want %d", name, exit.CodeOf(err), err, want)
		}
	}
}
