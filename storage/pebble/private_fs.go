package pebble

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	fileMode   = 0o600
	dirMode    = 0o700
	othersMode = 0o077 // the permissions of the group and of other users
)

// privateFS is the operating system's file system, except that only the owner can read what it
// creates. Pebble leaves that to the umask.
//
// The mode of an existing data directory is never changed. It may be a volume's root or a home
// directory, which is not ours.
type privateFS struct {
	vfs.FS
	dir string
	// owner is set if root has opened another user's store, as for a backup. New files in dir then
	// go to that user, who could not read them otherwise.
	owner *owner
}

type owner struct{ uid, gid int }

// withPrivateFiles returns a privateFS in place of nil or vfs.Default, and any other fs unchanged.
func withPrivateFiles(fs vfs.FS, dir string) vfs.FS {
	if fs != nil && fs != vfs.Default {
		return fs
	}
	p := privateFS{FS: vfs.Default, dir: dir}
	if os.Geteuid() == 0 {
		p.owner = otherOwner(filepath.Join(dir, identityName))
	}
	return p
}

// Create implements vfs.FS. It replaces an existing file, whose other links must keep their contents.
func (p privateFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return p.OpenReadWrite(name, category)
}

// OpenReadWrite implements vfs.FS.
func (p privateFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	if err := p.createIfMissing(name); err != nil {
		return nil, err
	}
	return p.FS.OpenReadWrite(name, category, opts...)
}

// Lock implements vfs.FS.
func (p privateFS) Lock(name string) (io.Closer, error) {
	if err := p.createIfMissing(name); err != nil {
		return nil, err
	}
	return p.FS.Lock(name)
}

// MkdirAll implements vfs.FS.
func (p privateFS) MkdirAll(dir string, _ os.FileMode) error { return p.FS.MkdirAll(dir, dirMode) }

// Unwrap implements vfs.FS.
func (p privateFS) Unwrap() vfs.FS { return p.FS }

// createIfMissing sets the mode at creation. After a later chmod, another user could keep the file
// open. It does not open an existing file, because closing that would release this process's lock.
func (p privateFS) createIfMissing(name string) error {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, fileMode)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if p.owner != nil && p.inStore(name) {
		err = f.Chown(p.owner.uid, p.owner.gid)
	}
	return errors.Join(err, f.Close())
}

func (p privateFS) inStore(name string) bool {
	dir := filepath.Dir(name)
	return dir == filepath.Clean(p.dir) || dir == filepath.Join(p.dir, "db")
}

// restrictStore takes other users' permissions from the store's files among the given names. A
// 0.2.0 server, a copy or Kubernetes's fsGroup may have granted them.
func restrictStore(disk vfs.FS, dir string, names []string) error {
	var errs []error
	for _, name := range names {
		if isStoreFile(name) {
			errs = append(errs, restrict(disk, filepath.Join(dir, name)))
		}
	}
	return errors.Join(errs...)
}

func isStoreFile(name string) bool {
	return strings.HasPrefix(name, walPrefix) ||
		slices.Contains([]string{"db", "LOCK", identityName, StampName, jumpMarkerName, flushName}, strings.TrimSuffix(name, tmpSuffix))
}

// RestrictBackup takes other users' permissions from the backup in dir.
func RestrictBackup(disk vfs.FS, dir string) error { return restrict(withPrivateFiles(disk, dir), dir) }

// restrict takes other users' permissions from a file or a tree, and follows no symbolic link. It
// continues after a failure, and returns the first.
func restrict(disk vfs.FS, root string) (first error) {
	if _, ok := disk.(privateFS); !ok {
		return nil
	}
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err == nil {
			err = restrictOne(path, entry)
		}
		if first == nil {
			first = err
		}
		return nil
	})
	return errors.Join(first, err)
}

func restrictOne(path string, entry fs.DirEntry) error {
	info, err := entry.Info()
	if err != nil || info.Mode()&othersMode == 0 || info.Mode()&fs.ModeSymlink != 0 {
		return err
	}
	return os.Chmod(path, info.Mode()&^othersMode)
}
