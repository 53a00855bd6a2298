package pebble

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// eachFile visits everything below dir.
func eachFile(t *testing.T, dir string, visit func(path string, info fs.FileInfo)) {
	t.Helper()
	must(t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil && path != dir {
			visit(path, info)
		}
		return err
	}))
}

func wantPrivate(t *testing.T, dir string) {
	t.Helper()
	eachFile(t, dir, func(path string, info fs.FileInfo) {
		if info.Mode()&othersMode != 0 {
			t.Errorf("%s has mode %v, want no permissions for other users", path, info.Mode())
		}
	})
}

func TestStoreBackupAndRestoreArePrivateInOpenDirectories(t *testing.T) {
	t.Parallel()
	d := newSite(t)
	d.sh("mkdir -m 755 data backups restored")
	backup, restored := filepath.Join(d.root, "backups", "monday"), filepath.Join(d.root, "restored")
	s := d.open()
	claimOne(t, s, "secret", testRng())
	_, err := s.Backup(t.Context(), backup, 0)
	must(t, err)
	must(t, s.Close())
	_, err = Restore(t.Context(), RestoreConfig{From: backup, Dir: restored, Clock: time.Now})
	must(t, err)
	for _, dir := range []string{d.config().Dir, filepath.Dir(backup), restored} {
		wantPrivate(t, dir)
	}
}

// The directory may be a volume's root, with files that are not the store's.
func TestOpenRestrictsOnlyTheStoresExistingFiles(t *testing.T) {
	t.Parallel()
	d := newSite(t)
	d.use("secret")
	d.sh("touch data/notes; chmod -R go+rX data")
	must(t, d.open().Close())
	for _, name := range []string{"data", "data/notes"} {
		if info, err := os.Stat(filepath.Join(d.root, name)); err != nil || info.Mode()&0o044 != 0o044 {
			t.Errorf("%s: %v, error %v; want its mode unchanged", name, info, err)
		}
	}
	d.sh("rm data/notes")
	wantPrivate(t, d.config().Dir)
}

// For example, with `sudo warifu backup`.
func TestFilesThatRootWritesBelongToTheStoresOwner(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs root")
	}
	d := newSite(t)
	d.use("before")
	d.sh("chown -R 4242:4243 data")
	d.use("as root")
	eachFile(t, d.config().Dir, func(path string, _ fs.FileInfo) {
		if got := otherOwner(path); got == nil || *got != (owner{4242, 4243}) {
			t.Errorf("%s belongs to %v, want 4242:4243", path, got)
		}
	})
}
