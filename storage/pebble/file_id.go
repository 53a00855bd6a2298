package pebble

import (
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// fileID holds the properties that a file keeps for life and that a copy of it lacks. A field is
// zero if the file system does not have it, or may change it at a remount. The device number and
// the change time are left out, because a remount changes one and chown the other.
type fileID struct {
	Born  int64  `json:"born_ns,omitempty"`
	Inode uint64 `json:"inode,omitempty"`
	// Handle is the file handle. Unlike the inode number, it is not reused after a deletion.
	Handle string `json:"handle,omitempty"`
}

// differs compares only the fields that both have, because an upgrade of the kernel or of a
// container runtime can reveal or hide one.
func (a fileID) differs(b fileID) bool {
	return bothSetAndUnequal(a.Born, b.Born) || bothSetAndUnequal(a.Inode, b.Inode) || bothSetAndUnequal(a.Handle, b.Handle)
}

func bothSetAndUnequal[T comparable](a, b T) bool {
	var zero T
	return a != zero && b != zero && a != b
}

// fileFacts is what the file system says about a file.
type fileFacts struct {
	fileID
	modified int64 // in nanoseconds
}

// backdated reports whether the file was modified before it was born. That is the case after tar,
// rsync -a or cp -p has given a new file the time of its original.
func (f fileFacts) backdated() bool { return f.Born != 0 && f.modified < f.Born }

func factsOf(f vfs.File) (fileFacts, error) {
	info, err := f.Stat()
	if err != nil || f.Fd() == vfs.InvalidFd {
		return fileFacts{}, err
	}
	id, err := identify(int(f.Fd()))
	return fileFacts{id, info.ModTime().UnixNano()}, err
}

func factsAt(fs vfs.FS, path string) (fileFacts, error) {
	f, err := fs.Open(path)
	if err != nil {
		return fileFacts{}, err
	}
	facts, err := factsOf(f)
	return facts, errors.Join(err, f.Close())
}

// onDisk reports whether dir is a directory of the operating system, rather than one in memory.
func onDisk(fs vfs.FS, dir string) (bool, error) {
	d, err := fs.OpenDir(dir)
	if err != nil {
		return false, err
	}
	return d.Fd() != vfs.InvalidFd, d.Close()
}
