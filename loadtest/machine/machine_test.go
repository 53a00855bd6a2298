package machine

import (
	"testing"
)

func TestMachineFactsArePlausible(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs /proc")
	}
	if m := Memory(); m < 64<<20 || m > 1<<50 {
		t.Errorf("Memory = %d bytes, want 64 MiB to 1 PiB", m)
	}
	if Kernel() == "" || LoadAverage() == "" || FileSystem(t.TempDir()) == "" {
		t.Errorf("kernel %q, load %q, file system %q; want none empty", Kernel(), LoadAverage(), FileSystem(t.TempDir()))
	}
	if got := procLine("testdata/none", "x"); got != "" {
		t.Errorf("procLine of a missing file = %q, want it empty", got)
	}
}
