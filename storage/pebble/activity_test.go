package pebble

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
)

// Activity is a key-value table beside the claim records. A batch applies only if its guard row
// still has the value Was.

func TestActivityConformance(t *testing.T) {
	t.Parallel()
	for name, memTable := range map[string]uint64{"often flushed": 4 << 10, "in memory": MemTableBytesDefault} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			storagetest.RunActivity(t, func(t storagetest.T, clock *storagetest.Clock) (storagetest.ActivityHandle, func() storagetest.ActivityHandle) {
				fs := crashdisk.New()
				crashAndOpen := func() storagetest.ActivityHandle {
					fs = fs.CrashClone(vfs.CrashCloneCfg{RNG: testRng()})
					s := mustOpen(t, Config{FS: fs, Clock: clock.Now, MemTableBytes: memTable})
					return storagetest.ActivityHandle{Records: s, Activity: s.Activity()}
				}
				return crashAndOpen(), crashAndOpen
			})
		})
	}
}

var firstBatch = activity.Batch{
	Tenant: 1, Guard: activity.Row{Key: "guard", Value: []byte("1")}, Puts: []activity.Row{{Key: "row", Value: []byte("value")}},
}

func TestBackupsCarryActivity(t *testing.T) {
	t.Parallel()
	ctx, fs, clock := t.Context(), crashdisk.New(), storagetest.NewClock(epoch)
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
	if _, err := s.Activity().Write(ctx, firstBatch); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Backup(ctx, "backup", 0); err != nil {
		t.Fatal(err)
	}
	if _, records, err := VerifyBackup(ctx, fs, "backup"); err != nil || records != 0 {
		t.Fatalf("VerifyBackup = %d records, %v; want 0 records and no error", records, err)
	}
	got, err := restoreAndOpen(t, fs, "backup", "again", clock).Activity().Get(ctx, 1, []string{"guard", "row"})
	if err != nil || string(got[0]) != "1" || string(got[1]) != "value" {
		t.Errorf("restored activity rows = %q, %v; want both rows", got, err)
	}
}

func TestFullDiskAcceptsOnlyActivityDeletions(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: crashdisk.New(), Clock: storagetest.NewClock(epoch).Now})
	if _, err := s.Activity().Write(t.Context(), firstBatch); err != nil {
		t.Fatal(err)
	}
	s.disk.free.Store(0)
	next := activity.Batch{Tenant: 1, Guard: activity.Row{Key: "guard", Value: []byte("2")}, Was: []byte("1"), Puts: firstBatch.Puts}
	if _, err := s.Activity().Write(t.Context(), next); !errors.Is(err, storage.ErrFull) {
		t.Errorf("put on a full disk = %v, want ErrFull", err)
	}
	next.Puts, next.Deletes = nil, []string{"row"}
	if applied, err := s.Activity().Write(t.Context(), next); !applied || err != nil {
		t.Errorf("deletion on a full disk: applied %v, %v; want it applied", applied, err)
	}
}
