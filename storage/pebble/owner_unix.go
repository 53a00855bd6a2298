//go:build unix

package pebble

import (
	"os"
	"syscall"
)

// otherOwner returns the owner of a file, or nil if that is root or unknown.
func otherOwner(path string) *owner {
	info, err := os.Stat(path)
	if err != nil {
		return nil
	}
	if stat, ok := info.Sys().(*syscall.Stat_t); ok && stat.Uid != 0 {
		return &owner{int(stat.Uid), int(stat.Gid)}
	}
	return nil
}
