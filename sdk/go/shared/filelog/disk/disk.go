// Package disk defines the file system interface that package filelog uses, and implements it
// for the operating system. Package disktest provides an implementation for tests.
package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// ErrLocked means that another process has locked the directory.
var ErrLocked = errors.New("the directory is in use by another process; give each process a separate directory")

// FS is the set of file system operations that a log needs. Tests replace it to simulate crashes.
type FS interface {
	// Lock creates dir with owner-only permissions if needed, and locks it until unlock is
	// called. The parent directory must exist. Lock returns [ErrLocked] if dir is already locked.
	Lock(dir string) (unlock func() error, err error)
	List(dir string) ([]string, error)
	ReadFile(path string) ([]byte, error)
	// Create creates a file with owner-only permissions. It fails if the file exists.
	Create(path string) (File, error)
	// Open opens a file for writing.
	Open(path string) (File, error)
	// Remove unlinks a file. If the file does not exist, the error matches [fs.ErrNotExist].
	Remove(path string) error
	// SyncDir makes the creation and removal of files in dir durable.
	SyncDir(dir string) error
}

// File is a file that is open for writing.
type File interface {
	WriteAt(b []byte, at int64) (int, error)
	Truncate(size int64) error
	// Sync returns once the file's contents and size are on disk.
	Sync() error
	Close() error
}

const (
	lockName = "LOCK"
	fileMode = 0o600 // records hold event IDs, which are personal data
	dirMode  = 0o700
)

// OS returns the operating system's file system.
func OS() FS { return osFS{} }

type osFS struct{}

func (osFS) Lock(dir string) (func() error, error) {
	// Do not create parents, because a missing parent may be an unmounted volume.
	if err := os.Mkdir(dir, dirMode); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf("create the directory: %w", err)
	}
	// Sync the parent in case dir is new. If the parent is unreadable, assume that dir existed.
	if err := syncDir(filepath.Dir(filepath.Clean(dir))); err != nil && !errors.Is(err, fs.ErrPermission) {
		return nil, err
	}
	f, err := os.OpenFile(filepath.Join(dir, lockName), os.O_RDWR|os.O_CREATE, fileMode)
	if err != nil {
		return nil, fmt.Errorf("open the lock file: %w", err)
	}
	if err := lockFile(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f.Close, nil // closing the file releases the lock
}

func (osFS) List(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	names := make([]string, 0, len(entries))
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, err
}

func (osFS) ReadFile(path string) ([]byte, error) {
	return os.ReadFile(path)
}

func (osFS) Create(path string) (File, error) {
	return open(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL)
}

func (osFS) Open(path string) (File, error) { return open(path, os.O_WRONLY) }

func open(path string, flags int) (File, error) {
	f, err := os.OpenFile(path, flags, fileMode)
	if err != nil {
		return nil, err
	}
	return osFile{f}, nil
}

func (osFS) Remove(path string) error { return os.Remove(path) }

func (osFS) SyncDir(dir string) error { return syncDir(dir) }

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return fmt.Errorf("sync the directory: %w", err)
	}
	if err := errors.Join(d.Sync(), d.Close()); err != nil {
		return fmt.Errorf("sync the directory: %w", err)
	}
	return nil
}

type osFile struct{ *os.File }

func (f osFile) Sync() error { return syncData(f.File) }
