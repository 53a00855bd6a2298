package crashdisk

import (
	"container/list"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// file defers syncs until a crash or Close. MemFS copies the whole file on each sync, and the
// store's log syncs a segment of megabytes after every commit.
type file struct {
	vfs.File
	disk *Disk // its mutex guards the fields below

	entry    *list.Element // in disk.mu.open
	deferred bool          // MemFS has not seen the latest sync
	undo     []overwrite   // the writes since that sync
}

// overwrite is a range of a file, with the bytes that a write replaced.
type overwrite struct {
	offset int64
	data   []byte
}

func (f *file) Sync() error {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	f.deferred, f.undo = true, f.undo[:0]
	return nil
}

func (f *file) SyncData() error { return f.Sync() }

func (f *file) WriteAt(p []byte, offset int64) (int, error) {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	if f.deferred {
		if err := f.saveRange(offset, len(p)); err != nil {
			return 0, err
		}
	}
	return f.File.WriteAt(p, offset)
}

func (f *file) Write(p []byte) (int, error) {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	if err := f.applySync(); err != nil {
		return 0, err
	}
	return f.File.Write(p)
}

func (f *file) Close() error {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	f.disk.mu.open.Remove(f.entry)
	return errors.Join(f.applySync(), f.File.Close())
}

// saveRange makes the next write to a range reversible. It reuses the buffers of earlier writes.
func (f *file) saveRange(offset int64, size int) error {
	f.undo = slices.Grow(f.undo, 1)[:len(f.undo)+1]
	o := &f.undo[len(f.undo)-1]
	o.offset, o.data = offset, slices.Grow(o.data[:0], size)[:size]
	if _, err := f.ReadAt(o.data, offset); err != nil { // the write extends the file, which cannot be undone
		f.undo = f.undo[:len(f.undo)-1]
		return f.applySync()
	}
	return nil
}

// applySync passes a deferred sync to MemFS. It undoes the later writes during that sync, so that they
// stay unsynced.
func (f *file) applySync() (err error) {
	if !f.deferred {
		return nil
	}
	for _, o := range slices.Backward(f.undo) {
		err = errors.Join(err, f.swap(o))
	}
	err = errors.Join(err, f.File.Sync())
	for _, o := range f.undo {
		err = errors.Join(err, f.swap(o))
	}
	f.deferred, f.undo = false, f.undo[:0]
	return err
}

// swap exchanges o's bytes with those in the file.
func (f *file) swap(o overwrite) error {
	current := make([]byte, len(o.data))
	if _, err := f.ReadAt(current, o.offset); err != nil {
		return err
	}
	_, err := f.File.WriteAt(o.data, o.offset)
	copy(o.data, current)
	return err
}
