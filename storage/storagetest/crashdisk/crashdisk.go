// Package crashdisk provides an in-memory file system that simulates power failures.
package crashdisk

import (
	"container/list"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Disk is vfs.MemFS with a workaround for a deadlock in Pebble v2.1.7. Link and ReuseForWrite take
// a read lock twice, and deadlock if CrashClone requests the write lock in between.
//
// It also makes syncs cheap for files from OpenReadWrite. Only one handle may write to or sync such
// a file at a time.
type Disk struct {
	*vfs.MemFS
	mu struct {
		sync.Mutex           // also keeps CrashClone from overlapping Link or ReuseForWrite
		open       list.List // of *file; with a map, Disk would not be comparable
	}
}

// New returns an empty disk.
func New() *Disk { return &Disk{MemFS: vfs.NewCrashableMem()} }

// CrashClone returns the disk's state after a power failure. It has all synced data, and the
// fraction of unsynced data that cfg specifies.
func (d *Disk) CrashClone(cfg vfs.CrashCloneCfg) *Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.applySyncs()
	return &Disk{MemFS: d.MemFS.CrashClone(cfg)}
}

// Link implements vfs.FS.
func (d *Disk) Link(from, to string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.MemFS.Link(from, to)
}

// ReuseForWrite implements vfs.FS.
func (d *Disk) ReuseForWrite(from, to string, category vfs.DiskWriteCategory) (vfs.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.applySyncs()
	return d.MemFS.ReuseForWrite(from, to, category)
}

// OpenReadWrite implements vfs.FS.
func (d *Disk) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.applySyncs() // in case an earlier handle of this file is still open
	opened, err := d.MemFS.OpenReadWrite(name, category, opts...)
	if err != nil {
		return nil, err
	}
	f := &file{File: opened, disk: d}
	f.entry = d.mu.open.PushBack(f)
	return f, nil
}

func (d *Disk) applySyncs() {
	for e := d.mu.open.Front(); e != nil; e = e.Next() {
		if err := e.Value.(*file).applySync(); err != nil {
			panic(err) // MemFS cannot fail within the bounds of an open file
		}
	}
}
