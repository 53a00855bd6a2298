package lab

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/loadtest/scenario"
)

// The lab writes the delay to a file, which SlowDisk reads on each sync.
func TestSlowDiskDelaysSyncsOnlyDuringTheFault(t *testing.T) {
	t.Parallel()
	synctest.Test(t, checkSlowDisk)
}

func checkSlowDisk(t *testing.T) {
	t.Helper()
	const delay = 30 * time.Millisecond
	l := &Lab{dir: t.TempDir()}
	f, err := SlowDisk(vfs.NewMem(), l.delayFile()).Create("log", vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	timeSync := func() time.Duration {
		if _, err := f.Write([]byte("x")); err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		if err := f.Sync(); err != nil {
			t.Fatal(err)
		}
		return time.Since(start)
	}
	if took := timeSync(); took != 0 {
		t.Errorf("a sync took %v before the fault, want 0", took)
	}
	if err := l.setSyncDelay(t.Context(), delay); err != nil {
		t.Fatal(err)
	}
	if took := timeSync(); took != delay {
		t.Errorf("a slowed sync took %v, want %v", took, delay)
	}
	// Make injects the fault, and returns once it has undone it.
	if err := l.Make(t.Context(), &scenario.Fault{Kind: scenario.FaultSlowDisk, For: time.Nanosecond, Delay: delay}); err != nil {
		t.Fatal(err)
	}
	if took := timeSync(); took != 0 {
		t.Errorf("a sync took %v after the fault, want 0", took)
	}
	if err := os.WriteFile(filepath.Join(l.dir, delayFile), []byte("soon"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := f.Sync(); err == nil {
		t.Error("Sync succeeded although the delay file is invalid")
	}
}
