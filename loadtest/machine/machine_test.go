package machine

import (
	"testing"
)

func TestMachine(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs /proc")
	}
	if m := Memory(); m < 64<<20 || m > 1<<50 {
		t.Errorf("%d bytes of memory", m)
	}
	if Kernel() == "" || LoadAverage() == "" || FileSystem(t.TempDir()) == "" {
		t.Errorf("kernel %q, load %q, file system %q", Kernel(), LoadAverage(), FileSystem(t.TempDir()))
	}
	if got := procLine("testdata/none", "x"); got != "" {
		t.Errorf("no file says %q", got)
	}
}
