package crashdisk

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const iterations = 2000

// MemFS takes its read lock twice in these calls. The test hangs if a clone can request
// the write lock in between.
func TestLinkAndReuseDoNotDeadlockWithCrashClone(t *testing.T) {
	t.Parallel()
	d := New()
	f, err := d.Create("a", vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	var clones sync.WaitGroup
	clones.Go(func() {
		for {
			select {
			case <-done:
				return
			default:
				d.CrashClone(vfs.CrashCloneCfg{})
			}
		}
	})
	for i := range iterations {
		name := fmt.Sprintf("b%d", i)
		if err := d.Link("a", name); err != nil {
			t.Fatal(err)
		}
		g, err := d.ReuseForWrite(name, "c", vfs.WriteCategoryUnspecified)
		if err != nil {
			t.Fatal(err)
		}
		if err := g.Close(); err != nil {
			t.Fatal(err)
		}
	}
	close(done)
	clones.Wait()
}

func TestCrashCloneHasOnlySyncedFiles(t *testing.T) {
	t.Parallel()
	d := New()
	for _, name := range []string{"kept", "lost"} {
		f, err := d.Create(name, vfs.WriteCategoryUnspecified)
		if err != nil {
			t.Fatal(err)
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
		if name == "kept" {
			syncRoot(t, d)
		}
	}
	after := d.CrashClone(vfs.CrashCloneCfg{})
	if names, err := after.List(""); err != nil || len(names) != 1 || names[0] != "kept" {
		t.Fatalf("files after the crash = %q, %v; want only kept", names, err)
	}
}

func syncRoot(t *testing.T, d vfs.FS) {
	t.Helper()
	root, err := d.OpenDir("")
	if err != nil {
		t.Fatal(err)
	}
	if err := root.Sync(); err != nil {
		t.Fatal(err)
	}
	if err := root.Close(); err != nil {
		t.Fatal(err)
	}
}

// Disk defers syncs. After any sequence of calls, its clones must equal those of a plain MemFS.
func TestDeferredSyncKeepsWhatMemFSKeeps(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(1, 2))
	disk, plain := New(), vfs.NewCrashableMem()
	var files []vfs.File
	for _, fs := range []vfs.FS{disk, plain} {
		f, err := fs.OpenReadWrite("log", vfs.WriteCategoryUnspecified)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, f)
		syncRoot(t, fs)
	}
	for turn := range iterations {
		op, data, offset := rng.IntN(8), bytes.Repeat([]byte{byte(turn)}, 1+rng.IntN(30)), rng.Int64N(int64(1+turn/4))
		for i, fs := range []vfs.FS{disk, plain} {
			var err error
			switch f := files[i]; op {
			case 0:
				err = f.Close()
				files[i], _ = fs.OpenReadWrite("log", vfs.WriteCategoryUnspecified)
			case 1:
				_, err = f.Write(bytes.Clone(data)) // in race builds, MemFS overwrites the argument
			case 2, 3:
				err = f.SyncData()
			default:
				_, err = f.WriteAt(data, offset)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if turn%5 != 0 {
			continue
		}
		crash := vfs.CrashCloneCfg{}
		if !bytes.Equal(readLog(t, disk.CrashClone(crash)), readLog(t, plain.CrashClone(crash))) || !bytes.Equal(readLog(t, disk), readLog(t, plain)) {
			t.Fatalf("the files differ after %d calls", turn+1)
		}
	}
}

func readLog(t *testing.T, fs vfs.FS) []byte {
	t.Helper()
	f, err := fs.Open("log")
	if err != nil {
		t.Fatal(err)
	}
	data, err := io.ReadAll(f)
	if err = errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
	return data
}
