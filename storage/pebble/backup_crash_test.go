package pebble

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
	"github.com/warifu/warifu/storage/storagetest/testseed"
)

// crashing keeps what a loss of power could leave of a disk before each write to it.
type crashing struct {
	disk *crashdisk.Disk
	rng  *rand.Rand
	mu   sync.Mutex
	left []*crashdisk.Disk
}

func (*crashing) String() string { return "crashing" }

func (c *crashing) MaybeError(op errorfs.Op) error {
	if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
		c.crash()
	}
	return nil
}

func (c *crashing) crash() {
	c.mu.Lock()
	defer c.mu.Unlock()
	percent := []int{0, 50, 100}[c.rng.IntN(3)]
	c.left = append(c.left, c.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rand.New(rand.NewPCG(c.rng.Uint64(), 1))}))
}

// crashes returns what is left of a disk by a crash at any point of what is done to it.
func crashes(t *testing.T, disk *crashdisk.Disk, do func(fs vfs.FS)) []*crashdisk.Disk {
	t.Helper()
	seed := testseed.New(t)
	c := &crashing{disk: disk, rng: rand.New(rand.NewPCG(seed, 1))}
	do(errorfs.Wrap(disk, c))
	c.crash()
	t.Logf("%d crashes", len(c.left))
	return c.left
}

// TestCrashesOfABackup: wherever it is killed, a backup is whole and has all that was
// acknowledged before, or it is none.
func TestCrashesOfABackup(t *testing.T) {
	t.Parallel()
	clock, disk, l := storagetest.NewClock(epoch), crashdisk.New(), newLedger()
	s := mustOpen(t, Config{FS: disk, Clock: clock.Now})
	must(t, work(s, []*ledger{l}, testRng(), "w", turnsOf(10)))
	must(t, s.Close())
	whole, none := 0, 0
	for _, left := range crashes(t, disk, func(fs vfs.FS) {
		s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
		_, err := s.Backup(t.Context(), "backup", 0)
		must(t, errors.Join(err, s.Close()))
	}) {
		_, _, err := VerifyBackup(t.Context(), left, "backup")
		if err != nil {
			if none++; !errors.Is(err, ErrBackup) {
				t.Fatal(err)
			}
			continue
		}
		whole++
		r := restored(t, left, "backup", "again", clock)
		if err := verify(r, l.snapshot()); err != nil {
			t.Fatal(err)
		}
		must(t, r.Close())
	}
	if whole == 0 || none == 0 {
		t.Errorf("%d whole, %d none", whole, none)
	}
}

// TestCrashesOfARestore: wherever it is killed, what a restore leaves is not opened, or it
// is finished: it has all of the backup, and says what was lost.
func TestCrashesOfARestore(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	disk, acked := backedUp(t, clock)
	var said claim.Record
	finished, refused, nothing := 0, 0, 0
	lefts := crashes(t, disk, func(fs vfs.FS) {
		_, err := Restore(t.Context(), RestoreConfig{From: "backup", Dir: "again", Clock: clock.Now, FS: fs, Finish: func(_ context.Context, s *Store, _ *Manifest) error {
			said = claimOne(t, s, "what was lost", testRng())
			return nil
		}})
		must(t, err)
	})
	for _, left := range lefts {
		names, err := left.List("again")
		if err != nil || len(names) == 0 || slices.Equal(names, []string{restoringName + ".tmp"}) {
			nothing++ // as before it was begun
			continue
		}
		s, err := Open(small(Config{Dir: "again", FS: left, Clock: clock.Now}))
		if err != nil {
			if refused++; !errors.Is(err, storage.ErrDamaged) {
				t.Fatal(err)
			}
			continue
		}
		finished++
		want := map[claim.Key]claim.Record{said.Key: said}
		for key, rec := range acked {
			want[key] = rec
		}
		if err := errors.Join(verify(s, want), s.Close()); err != nil {
			t.Fatalf("%v is opened: %v", names, err)
		}
	}
	if finished == 0 || refused == 0 || nothing == 0 {
		t.Errorf("%d finished, %d refused, %d not begun", finished, refused, nothing)
	}
}

// deletions notes the order in which a backup is deleted. The file system in memory takes
// a folder away as one, and a disk does not.
type deletions struct{ kinds []errorfs.OpKind }

func (*deletions) String() string { return "deletions" }

func (d *deletions) MaybeError(op errorfs.Op) error {
	switch op.Kind {
	case errorfs.OpRemove, errorfs.OpFileSync, errorfs.OpRemoveAll:
		d.kinds = append(d.kinds, op.Kind)
	default:
	}
	return nil
}

// TestDeletedBackups: the manifest is gone for good before anything else is.
func TestDeletedBackups(t *testing.T) {
	t.Parallel()
	disk, _ := backedUp(t, storagetest.NewClock(epoch))
	var d deletions
	must(t, RemoveBackup(errorfs.Wrap(disk, &d), "backup"))
	if !slices.Equal(d.kinds, []errorfs.OpKind{errorfs.OpRemove, errorfs.OpFileSync, errorfs.OpRemoveAll}) {
		t.Errorf("deleted by %v", d.kinds)
	}
	if names, err := disk.List("backup"); err == nil {
		t.Errorf("it has %v", names)
	}
	must(t, RemoveBackup(disk, "never made"))
}
