// Package crashdisk provides an in-memory file system that simulates power failures.
package crashdisk

import (
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Disk is vfs.MemFS with a workaround for a deadlock in Pebble v2.1.7. Link and ReuseForWrite take
// a read lock twice, and deadlock if CrashClone requests the write lock in between.
type Disk struct {
	*vfs.MemFS
	cloneMu sync.RWMutex // keeps CrashClone from overlapping Link or ReuseForWrite
}

// New returns an empty disk.
func New() *Disk { return &Disk{MemFS: vfs.NewCrashableMem()} }

// CrashClone returns the disk's state after a power failure. It has all synced data, and the
// fraction of unsynced data that cfg specifies.
func (d *Disk) CrashClone(cfg vfs.CrashCloneCfg) *Disk {
	d.cloneMu.Lock()
	defer d.cloneMu.Unlock()
	return &Disk{MemFS: d.MemFS.CrashClone(cfg)}
}

// Link implements vfs.FS.
func (d *Disk) Link(from, to string) error {
	d.cloneMu.RLock()
	defer d.cloneMu.RUnlock()
	return d.MemFS.Link(from, to)
}

// ReuseForWrite implements vfs.FS.
func (d *Disk) ReuseForWrite(from, to string, category vfs.DiskWriteCategory) (vfs.File, error) {
	d.cloneMu.RLock()
	defer d.cloneMu.RUnlock()
	return d.MemFS.ReuseForWrite(from, to, category)
}
