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

// TestBackupFolder: what has no manifest never ended, what has one that cannot be read did,
// and what has another name is not looked at.
func TestBackupFolder(t *testing.T) {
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
	hold, err := pebble.HoldBackups(fs, "deep/backups")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := pebble.HoldBackups(fs, "deep/backups"); err == nil {
		t.Error("two have the folder")
	}
	f := &backupDir{store: store, fs: fs, dir: "deep/backups"}
	const whole, other, begun = "backup-20260301T120000Z", "backup-20260301T120001Z", "backup-20260301T120002Z"
	for _, name := range []string{whole, other, begun} {
		if _, err := f.Backup(t.Context(), name); err != nil {
			t.Fatal(err)
		}
	}
	put(t, fs, f.path(other)+"/"+pebble.ManifestName, "{}")
	if err := fs.Remove(f.path(begun) + "/" + pebble.ManifestName); err != nil {
		t.Fatal(err)
	}
	put(t, fs, f.path("notes.txt"), "ours")
	list := func() map[string]backup.Made {
		t.Helper()
		all, err := f.List()
		if err != nil {
			t.Fatal(err)
		}
		made := map[string]backup.Made{}
		for _, m := range all {
			made[m.Name] = m
		}
		return made
	}
	got := list()
	if len(got) != 3 || !got[whole].Whole || got[whole].Bytes == 0 || got[whole].Of.IsZero() ||
		got[other] != (backup.Made{Name: other}) || got[begun] != (backup.Made{Name: begun, Unended: true}) {
		t.Errorf("%+v", got)
	}
	if err := f.Delete(whole); err != nil || !slices.Equal(slices.Sorted(maps.Keys(list())), []string{other, begun}) {
		t.Errorf("%v, %+v", err, list())
	}
	if free, needs, err := f.Room(); err != nil || free != needs || needs <= pebble.FreeClaimsMinDefault {
		t.Errorf("%d of %d, %v", free, needs, err)
	}
	if err := hold.Close(); err != nil {
		t.Error(err)
	}
	if hold, err = pebble.HoldBackups(fs, "deep/backups"); err != nil {
		t.Fatal(err)
	}
	if err := hold.Close(); err != nil {
		t.Error(err)
	}
}

func put(t *testing.T, fs vfs.FS, path, text string) {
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
