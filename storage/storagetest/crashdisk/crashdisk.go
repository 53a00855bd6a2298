// Package crashdisk is a file system in memory whose machine can lose power.
package crashdisk

import (
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Disk is vfs.MemFS with one fault mended. Link and ReuseForWrite of v2.1.7 take
// the lock that CrashClone waits for twice: a CrashClone that comes between the
// two stops everybody for good. Here neither is under way while a clone is made.
type Disk struct {
	*vfs.MemFS
	cloneMu sync.RWMutex // held by what takes MemFS's lock twice; a clone excludes it
}

// New makes an empty disk.
func New() *Disk { return &Disk{MemFS: vfs.NewCrashableMem()} }

// CrashClone returns what a loss of power could leave of the disk: all that was
// synced, and of the rest as much as the configuration says.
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
