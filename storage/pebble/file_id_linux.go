package pebble

import (
	"encoding/hex"
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

const zfsMagic = 0x2fc12fc1

func identify(fd int) (id fileID, err error) {
	// An old kernel or a seccomp filter may refuse statx and name_to_handle_at. The other fields remain.
	var x unix.Statx_t
	if unix.Statx(fd, "", unix.AT_EMPTY_PATH, unix.STATX_BTIME, &x) == nil && x.Mask&unix.STATX_BTIME != 0 {
		id.Born = time.Unix(x.Btime.Sec, int64(x.Btime.Nsec)).UnixNano()
	}
	var fs unix.Statfs_t
	if err := unix.Fstatfs(fd, &fs); err != nil {
		return id, fmt.Errorf("identify the file system: %w", err)
	}
	if !keepsInodes(uint32(fs.Type)) {
		return id, nil
	}
	var stat unix.Stat_t
	if err := unix.Fstat(fd, &stat); err != nil {
		return id, fmt.Errorf("identify the file: %w", err)
	}
	id.Inode = stat.Ino
	if handle, _, err := unix.NameToHandleAt(fd, "", unix.AT_EMPTY_PATH); err == nil {
		id.Handle = hex.EncodeToString(handle.Bytes())
	}
	return id, nil
}

// keepsInodes reports whether a type of file system keeps inode numbers across a remount. Others,
// such as FUSE, 9p, SMB and overlayfs, may make them up at each mount.
func keepsInodes(magic uint32) bool {
	switch magic {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, zfsMagic, unix.NFS_SUPER_MAGIC, unix.TMPFS_MAGIC:
		return true
	}
	return false
}
