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

// TestSlowDisk: the lab's word reaches syncs, and is taken back.
func TestSlowDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, slowDisk)
}

func slowDisk(t *testing.T) {
	t.Helper()
	const delay = 30 * time.Millisecond
	l := &Lab{dir: t.TempDir()}
	f, err := SlowDisk(vfs.NewMem(), l.delayFile()).Create("log", vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	sync := func() time.Duration {
		if _, err := f.Write([]byte("x")); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		if err := f.Sync(); err != nil {
			t.Fatal(err)
		}
		return time.Since(began)
	}
	if took := sync(); took != 0 {
		t.Errorf("a sync took %v, and nobody has slowed it", took)
	}
	if err := l.setSyncDelay(t.Context(), delay); err != nil {
		t.Fatal(err)
	}
	if took := sync(); took != delay {
		t.Errorf("a slow sync took %v", took)
	}
	if err := l.Make(t.Context(), &scenario.Fault{Kind: scenario.FaultSlowDisk, For: time.Nanosecond, Delay: delay}); err != nil {
		t.Fatal(err)
	}
	if took := sync(); took != 0 {
		t.Errorf("a sync took %v after the fault", took)
	}
	if err := os.WriteFile(filepath.Join(l.dir, delayFile), []byte("soon"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := f.Sync(); err == nil {
		t.Error("a delay that cannot be read is none")
	}
}
