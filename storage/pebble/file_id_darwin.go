package pebble

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// identify also uses the inode number on Apple's own file systems, because a copy on macOS can
// keep the birth time of its original.
func identify(fd int) (id fileID, err error) {
	var stat unix.Stat_t
	if err := unix.Fstat(fd, &stat); err != nil {
		return id, fmt.Errorf("identify the file: %w", err)
	}
	var fs unix.Statfs_t
	if err := unix.Fstatfs(fd, &fs); err != nil {
		return id, fmt.Errorf("identify the file system: %w", err)
	}
	id.Born = max(stat.Btim.Nano(), 0) // negative if unknown
	if kind := unix.ByteSliceToString(fs.Fstypename[:]); kind == "apfs" || kind == "hfs" {
		id.Inode = stat.Ino
	}
	return id, nil
}
