// Package disk forwards to Warifu's internal file system interface.
//
// Deprecated: This package is an implementation detail and remains only for compatibility.
package disk

import "github.com/warifu/warifu/internal/filelog/disk"

// FS is the file system that a log uses.
type FS = disk.FS

// File is a file that is open for writing.
type File = disk.File

// ErrLocked reports that another process uses the directory.
var ErrLocked = disk.ErrLocked

// OS returns the operating system's file system.
func OS() FS { return disk.OS() }
