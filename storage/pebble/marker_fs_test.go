package pebble

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
)

// Pebble records its current manifest and format in the names of empty marker files.

const engineDir = "store/db"

func markersOf(fs vfs.FS) []string {
	names, _ := fs.List(engineDir) // the directory may not exist yet
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, "marker.") })
}

// markerCrashes runs do. For each unsynced creation or removal of a marker file, it returns the disk
// after a power failure that only this change survived.
func markerCrashes(t *testing.T, disk *crashdisk.Disk, do func(vfs.FS)) []*crashdisk.Disk {
	t.Helper()
	var (
		mu      sync.Mutex
		crashed []*crashdisk.Disk
	)
	do(errorfs.Wrap(disk, errorfs.InjectorFunc(func(errorfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		synced := disk.CrashClone(vfs.CrashCloneCfg{})
		visible, durable := markersOf(disk), markersOf(synced)
		for _, name := range slices.Concat(visible, durable) {
			if slices.Contains(visible, name) == slices.Contains(durable, name) {
				continue
			}
			clone := synced.CrashClone(vfs.CrashCloneCfg{})
			var err error
			if slices.Contains(visible, name) {
				err = writeFileAtomic(clone, engineDir, name, nil)
			} else {
				err = clone.Remove(clone.PathJoin(engineDir, name))
			}
			if err != nil {
				t.Error(err)
			}
			crashed = append(crashed, clone)
		}
		return nil
	})))
	if len(crashed) == 0 {
		t.Fatal("the engine changed no marker file")
	}
	return crashed
}

func TestNewStoreOpensIfOnlyAMarkerChangeSurvivesACrash(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	for _, crashed := range markerCrashes(t, crashdisk.New(), func(fs vfs.FS) {
		must(t, mustOpen(t, Config{FS: fs, Clock: clock.Now}).Close())
	}) {
		checkCrashedDisk(t, crashed, clock, nil)
	}
}

func TestClaimsSurviveACrashDuringManifestRotation(t *testing.T) {
	t.Parallel()
	clock, disk, rng := storagetest.NewClock(epoch), crashdisk.New(), testRng()
	s := mustOpen(t, Config{FS: disk, Clock: clock.Now})
	acked := claimOne(t, s, "before the restart", rng)
	flushAll(t, s)
	must(t, s.Close())
	// The engine starts a new manifest at the latest with its first change after a restart.
	for _, crashed := range markerCrashes(t, disk, func(fs vfs.FS) {
		s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
		claimOne(t, s, "after the restart", rng)
		flushAll(t, s)
		must(t, s.Close())
	}) {
		checkCrashedDisk(t, crashed, clock, map[claim.Key]claim.Record{acked.Key: acked})
	}
}

func TestMarkerCreationFailsIfEitherDirectorySyncFails(t *testing.T) {
	t.Parallel()
	for failing := 1; failing <= 2; failing++ {
		disk, syncs := vfs.NewMem(), 0
		must(t, makeDir(disk, engineDir))
		fs := markerFS{errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileSync {
				if syncs++; syncs == failing {
					return syscall.EIO
				}
			}
			return nil
		}))}
		_, err := fs.Create(engineDir+"/marker.manifest.000001.MANIFEST-000001", vfs.WriteCategoryUnspecified)
		if markers := markersOf(disk); !errors.Is(err, syscall.EIO) || len(markers) != failing-1 {
			t.Errorf("sync %d failed: error %v, markers %q; want EIO, and a marker only if the first sync succeeded", failing, err, markers)
		}
	}
}
