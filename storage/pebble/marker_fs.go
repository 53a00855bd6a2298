package pebble

import (
	"errors"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// markerFS is a file system that orders Pebble's changes to its marker files, whose names record the
// current manifest and format.
//
// Pebble v2.1.7 creates a manifest, creates its marker and removes the old marker, and only then
// syncs the directory. A power failure may keep any subset of these changes. The store would not
// open if it were left with no marker, or with one that names a missing manifest.
type markerFS struct{ vfs.FS }

// Create implements vfs.FS. It syncs the directory before and after it creates a marker.
func (fs markerFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if !strings.HasPrefix(fs.PathBase(name), "marker.") {
		return fs.FS.Create(name, category)
	}
	dir := fs.PathDir(name)
	if err := syncDir(fs.FS, dir); err != nil {
		return nil, err
	}
	f, err := fs.FS.Create(name, category)
	if err != nil {
		return nil, err
	}
	if err := syncDir(fs.FS, dir); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
