package daemon

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/server/backup"
	"github.com/warifu/warifu/storage/pebble"
)

// A backup without a manifest is unfinished. One with an invalid manifest is finished but not
// whole. Other files are ignored. Only one server at a time can lock the directory.
func TestBackupDirListsWholeCorruptAndUnfinishedBackups(t *testing.T) {
	t.Parallel()
	fs := vfs.NewMem()
	store, err := pebble.Open(pebble.Config{Dir: "data", FS: fs, Clock: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := store.Close(); err != nil {
			t.Error(err)
		}
	})
	lock, err := pebble.HoldBackups(fs, "deep/backups")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := pebble.HoldBackups(fs, "deep/backups"); err == nil {
		t.Error("the backup directory was locked twice, want an error")
	}
	dir := &backupDir{store: store, fs: fs, dir: "deep/backups"}
	const whole, corrupt, unfinished = "backup-20260301T120000Z", "backup-20260301T120001Z", "backup-20260301T120002Z"
	for _, name := range []string{whole, corrupt, unfinished} {
		if _, err := dir.Backup(t.Context(), name); err != nil {
			t.Fatal(err)
		}
	}
	writeFile(t, fs, dir.path(corrupt)+"/"+pebble.ManifestName, "{}")
	if err := fs.Remove(dir.path(unfinished) + "/" + pebble.ManifestName); err != nil {
		t.Fatal(err)
	}
	writeFile(t, fs, dir.path("notes.txt"), "ours")
	list := func() map[string]backup.Made {
		t.Helper()
		all, err := dir.List()
		if err != nil {
			t.Fatal(err)
		}
		byName := map[string]backup.Made{}
		for _, m := range all {
			byName[m.Name] = m
		}
		return byName
	}
	got := list()
	// Of is the time of the backed-up state, and Unended marks an unfinished backup.
	if len(got) != 3 || !got[whole].Whole || got[whole].Bytes == 0 || got[whole].Of.IsZero() ||
		got[corrupt] != (backup.Made{Name: corrupt}) || got[unfinished] != (backup.Made{Name: unfinished, Unended: true}) {
		t.Errorf("backups = %+v, want one whole with a size and time, one corrupt and one unfinished", got)
	}
	if err := dir.Delete(whole); err != nil || !slices.Equal(slices.Sorted(maps.Keys(list())), []string{corrupt, unfinished}) {
		t.Errorf("after Delete: error %v, backups %+v; want only the corrupt and the unfinished one", err, list())
	}
	// The in-memory file system reports no free space figure, so Room assumes that there is enough.
	if free, needs, err := dir.Room(); err != nil || free != needs || needs <= pebble.FreeClaimsMinDefault {
		t.Errorf("Room() = %d free, %d needed, error %v; want both equal and above the reserve for claims", free, needs, err)
	}
	if err := lock.Close(); err != nil {
		t.Error(err)
	}
	if lock, err = pebble.HoldBackups(fs, "deep/backups"); err != nil {
		t.Fatal(err)
	}
	if err := lock.Close(); err != nil {
		t.Error(err)
	}
}

func writeFile(t *testing.T, fs vfs.FS, path, text string) {
	t.Helper()
	f, err := fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.Write([]byte(text)); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
}
