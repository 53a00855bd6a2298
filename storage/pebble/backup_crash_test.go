package pebble

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
)

// crashRecorder snapshots what a power failure could leave of a disk, before each write to it.
type crashRecorder struct {
	disk      *crashdisk.Disk
	rng       *rand.Rand
	mu        sync.Mutex
	snapshots []*crashdisk.Disk
}

func (*crashRecorder) String() string { return "crashRecorder" }

func (c *crashRecorder) MaybeError(op errorfs.Op) error {
	if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
		c.crash()
	}
	return nil
}

func (c *crashRecorder) crash() {
	c.mu.Lock()
	defer c.mu.Unlock()
	percent := []int{0, 50, 100}[c.rng.IntN(3)]
	c.snapshots = append(c.snapshots, c.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rand.New(rand.NewPCG(c.rng.Uint64(), 1))}))
}

// disksCrashedAtEachWrite runs do, and returns the disk as a crash at each of its writes would leave it.
func disksCrashedAtEachWrite(t *testing.T, disk *crashdisk.Disk, do func(fs vfs.FS)) []*crashdisk.Disk {
	t.Helper()
	seed := testseed.New(t)
	c := &crashRecorder{disk: disk, rng: rand.New(rand.NewPCG(seed, 1))}
	do(errorfs.Wrap(disk, c))
	c.crash()
	t.Logf("%d crashes", len(c.snapshots))
	return c.snapshots
}

// A valid backup has everything that was acknowledged before it started.
func TestCrashedBackupIsCompleteOrRejected(t *testing.T) {
	t.Parallel()
	clock, disk, l := storagetest.NewClock(epoch), crashdisk.New(), newAckedRecords()
	s := mustOpen(t, Config{FS: disk, Clock: clock.Now})
	must(t, runWorkload(s, []*ackedRecords{l}, testRng(), "w", turnsOf(10)))
	must(t, s.Close())
	valid, invalid := 0, 0
	for _, crashed := range disksCrashedAtEachWrite(t, disk, func(fs vfs.FS) {
		s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
		_, err := s.Backup(t.Context(), "backup", 0)
		must(t, errors.Join(err, s.Close()))
	}) {
		_, _, err := VerifyBackup(t.Context(), crashed, "backup")
		if err != nil {
			if invalid++; !errors.Is(err, ErrBackup) {
				t.Fatalf("VerifyBackup = %v, want nil or ErrBackup", err)
			}
			continue
		}
		valid++
		r := restoreAndOpen(t, crashed, "backup", "again", clock)
		if err := checkHasAcked(r, l.snapshot()); err != nil {
			t.Fatal(err)
		}
		must(t, r.Close())
	}
	if valid == 0 || invalid == 0 {
		t.Errorf("%d crashes left a valid backup and %d an invalid one, want some of each", valid, invalid)
	}
}

// A store that opens must have the whole backup and the write of the Finish hook, which
// in production records the data loss.
func TestCrashedRestoreIsCompleteOrDoesNotOpen(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	disk, acked := diskWithBackup(t, clock)
	var finishRecord claim.Record
	finished, refused, notStarted := 0, 0, 0
	crashedDisks := disksCrashedAtEachWrite(t, disk, func(fs vfs.FS) {
		_, err := Restore(t.Context(), RestoreConfig{From: "backup", Dir: "again", Clock: clock.Now, FS: fs, Finish: func(_ context.Context, s *Store, _ *Manifest) error {
			finishRecord = claimOne(t, s, "what was lost", testRng())
			return nil
		}})
		must(t, err)
	})
	for _, crashed := range crashedDisks {
		names, err := crashed.List("again")
		if err != nil || len(names) == 0 || slices.Equal(names, []string{restoringName + ".tmp"}) {
			notStarted++
			continue
		}
		s, err := Open(withSmallBuffers(Config{Dir: "again", FS: crashed, Clock: clock.Now}))
		if err != nil {
			if refused++; !errors.Is(err, storage.ErrDamaged) {
				t.Fatalf("Open = %v, want nil or ErrDamaged", err)
			}
			continue
		}
		finished++
		want := map[claim.Key]claim.Record{finishRecord.Key: finishRecord}
		maps.Copy(want, acked)
		if err := errors.Join(checkHasAcked(s, want), s.Close()); err != nil {
			t.Fatalf("the store with files %v opened but is incomplete: %v", names, err)
		}
	}
	if finished == 0 || refused == 0 || notStarted == 0 {
		t.Errorf("%d finished, %d refused, %d not started; want some of each", finished, refused, notStarted)
	}
}

// removalRecorder records the order of removals and syncs. A crash test cannot show that order,
// because the in-memory file system removes a directory atomically, unlike a real disk.
type removalRecorder struct{ kinds []errorfs.OpKind }

func (*removalRecorder) String() string { return "deletions" }

func (d *removalRecorder) MaybeError(op errorfs.Op) error {
	switch op.Kind {
	case errorfs.OpRemove, errorfs.OpFileSync, errorfs.OpRemoveAll:
		d.kinds = append(d.kinds, op.Kind)
	default:
	}
	return nil
}

// Without its manifest, a half-deleted backup cannot pass for a valid one.
func TestRemoveBackupDurablyDeletesTheManifestFirst(t *testing.T) {
	t.Parallel()
	disk, _ := diskWithBackup(t, storagetest.NewClock(epoch))
	var d removalRecorder
	must(t, RemoveBackup(errorfs.Wrap(disk, &d), "backup"))
	if !slices.Equal(d.kinds, []errorfs.OpKind{errorfs.OpRemove, errorfs.OpFileSync, errorfs.OpRemoveAll}) {
		t.Errorf("operations = %v, want remove, sync, remove all", d.kinds)
	}
	if names, err := disk.List("backup"); err == nil {
		t.Errorf("the backup directory still exists, with %v", names)
	}
	must(t, RemoveBackup(disk, "never made"))
}
