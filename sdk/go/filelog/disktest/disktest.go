// Package disktest forwards to Warifu's internal in-memory file system for tests.
//
// Deprecated: This package is an implementation detail and remains only for compatibility.
package disktest

import "github.com/warifu/warifu/internal/filelog/disktest"

// FS is an in-memory file system with fault injection.
type FS = disktest.FS

// Lines collects log output.
type Lines = disktest.Lines

// New returns an empty [FS].
func New() *FS { return disktest.New() }

// FromImage returns an [FS] that contains the given files.
func FromImage(files map[string][]byte) *FS { return disktest.FromImage(files) }
