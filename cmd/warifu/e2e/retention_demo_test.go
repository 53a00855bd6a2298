package e2e

import (
	"net"
	"path/filepath"
	"strings"
	"testing"
)

// TestRetentionDemo runs the demonstration of retention, which checks itself: claims,
// duplicates, TOO_OLD, a killed worker, an operator, and the store getting smaller.
func TestRetentionDemo(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs bash and curl")
	}
	t.Parallel()
	script, err := filepath.Abs(filepath.Join(root, "retention/demo/run"))
	if err != nil {
		t.Fatal(err)
	}
	f := newFolder(t)
	f.setenv("WARIFU_BIN="+f.path("warifu"), "TMPDIR="+f.dir)
	got := f.finish(f.command("bash", script))
	if got.Code != 0 || !strings.HasSuffix(got.Stdout, "All checks passed.\n") {
		t.Fatalf("code %d\n%s\n%s", got.Code, got.Stdout, got.Stderr)
	}
	if left, err := filepath.Glob(f.path("tmp.*")); err != nil || len(left) > 0 {
		t.Errorf("it left %v, %v", left, err)
	}
	if c, err := net.Dial("tcp", match(t, `listens on http://(\S+)`, got.Stdout)); err == nil {
		t.Errorf("its server runs still: %v", c.Close())
	}
}
