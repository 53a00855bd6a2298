// Package disktest provides an in-memory file system that simulates I/O errors and crashes
// in tests.
package disktest

import (
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"

	"github.com/warifu/warifu/sdk/go/shared/filelog/disk"
)

// FS is an in-memory [disk.FS]. A simulated crash can lose the same data as a real one:
// directory entries that were not synced, and any sector written since its file was last synced.
type FS struct {
	mu      sync.Mutex
	fault   func(op, name string) error
	visible map[string]*inode
	durable map[string]*inode
	locked  bool
}

type inode struct {
	data   []byte // contents visible to readers
	dirty  []bool // per byte: changed since the last sync
	synced []byte // durable contents
}

const sectorBytes = 16 // small, so that a crash can tear even small writes

// New returns an empty file system.
func New() *FS { return &FS{visible: map[string]*inode{}, durable: map[string]*inode{}} }

// Edit changes the contents that readers see in a file, bypassing the file's writer.
func (m *FS) Edit(name string, edit func([]byte) []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	n := m.visible[name]
	n.data = edit(slices.Clone(n.data))
	n.dirty = make([]bool, len(n.data))
}

func (m *FS) faultLocked(op, path string) error {
	if m.fault == nil {
		return nil
	}
	return m.fault(op, filepath.Base(path))
}

// Lock locks the file system. It returns [disk.ErrLocked] if it is already locked.
func (m *FS) Lock(string) (func() error, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.locked {
		return nil, disk.ErrLocked
	}
	m.locked = true
	return func() error {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.locked = false
		return nil
	}, nil
}

// List returns the names of all files, including those not yet synced.
func (m *FS) List(string) ([]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.faultLocked("list", ""); err != nil {
		return nil, err
	}
	return slices.Collect(maps.Keys(m.visible)), nil
}

// ReadFile returns a file's contents, including writes not yet synced.
func (m *FS) ReadFile(path string) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.faultLocked("read", path); err != nil {
		return nil, err
	}
	n := m.visible[filepath.Base(path)]
	if n == nil {
		return nil, &fs.PathError{Op: "read", Path: path, Err: fs.ErrNotExist}
	}
	return slices.Clone(n.data), nil
}

// Create creates a file. Its directory entry becomes durable after SyncDir.
func (m *FS) Create(path string) (disk.File, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.faultLocked("create", path); err != nil {
		return nil, err
	}
	name := filepath.Base(path)
	if m.visible[name] != nil {
		return nil, &fs.PathError{Op: "create", Path: path, Err: fs.ErrExist}
	}
	m.visible[name] = &inode{}
	return &memFile{m, name, m.visible[name]}, nil
}

// Open opens an existing file for writing.
func (m *FS) Open(path string) (disk.File, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.faultLocked("open", path); err != nil {
		return nil, err
	}
	name := filepath.Base(path)
	if m.visible[name] == nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: fs.ErrNotExist}
	}
	return &memFile{m, name, m.visible[name]}, nil
}

// Remove unlinks a file. The removal becomes durable after SyncDir.
func (m *FS) Remove(path string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.faultLocked("remove", path); err != nil {
		return err
	}
	if m.visible[filepath.Base(path)] == nil {
		return &fs.PathError{Op: "remove", Path: path, Err: fs.ErrNotExist}
	}
	delete(m.visible, filepath.Base(path))
	return nil
}

// SyncDir makes the current directory entries durable.
func (m *FS) SyncDir(string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.faultLocked("syncdir", ""); err != nil {
		return err
	}
	m.durable = maps.Clone(m.visible)
	return nil
}

// Image returns a copy of every file, including writes not yet synced.
func (m *FS) Image() map[string][]byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := map[string][]byte{}
	for name, n := range m.visible {
		out[name] = slices.Clone(n.data)
	}
	return out
}

// FromImage returns a file system in which the given files are durable.
func FromImage(files map[string][]byte) *FS {
	m := New()
	for name, b := range files {
		n := &inode{data: slices.Clone(b), synced: slices.Clone(b), dirty: make([]bool, len(b))}
		m.visible[name], m.durable[name] = n, n
	}
	return m
}

// Crash returns a new file system in a random state that a power failure could leave. The
// original remains usable.
func (m *FS) Crash(rng *rand.Rand) *FS {
	m.mu.Lock()
	defer m.mu.Unlock()
	files := map[string][]byte{}
	names := append(slices.Collect(maps.Keys(m.visible)), slices.Collect(maps.Keys(m.durable))...)
	slices.Sort(names) // makes the result depend only on the seed
	for _, name := range slices.Compact(names) {
		n := m.durable[name]
		if rng.IntN(2) == 0 {
			n = m.visible[name]
		}
		if n != nil {
			files[name] = n.tear(rng)
		}
	}
	return FromImage(files)
}

// tear returns the durable contents with a random subset of the unsynced sectors applied.
func (n *inode) tear(rng *rand.Rand) []byte {
	minSize, maxSize := min(len(n.synced), len(n.data)), max(len(n.synced), len(n.data))
	size := minSize + rng.IntN(maxSize-minSize+1)
	if rng.IntN(3) == 0 {
		size = maxSize
	}
	out := make([]byte, size)
	copy(out, n.synced)
	for at := 0; at < size; at += sectorBytes {
		persisted := rng.IntN(2) == 0
		for i := at; persisted && i < min(at+sectorBytes, size, len(n.data)); i++ {
			if n.dirty[i] {
				out[i] = n.data[i]
			}
		}
	}
	return out
}

type memFile struct {
	fs   *FS
	name string
	node *inode
}

func (f *memFile) WriteAt(b []byte, at int64) (int, error) {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	err := f.fs.faultLocked("write", f.name)
	if err != nil {
		b = b[:len(b)/2]
	}
	n := f.node
	if grow := int(at) + len(b) - len(n.data); grow > 0 {
		n.data, n.dirty = append(n.data, make([]byte, grow)...), append(n.dirty, make([]bool, grow)...)
	}
	for i := range b {
		n.data[int(at)+i], n.dirty[int(at)+i] = b[i], true
	}
	return len(b), err
}

func (f *memFile) Truncate(size int64) error {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if err := f.fs.faultLocked("truncate", f.name); err != nil {
		return err
	}
	if int(size) > len(f.node.data) {
		return fmt.Errorf("truncate: size %d exceeds the file's %d bytes", size, len(f.node.data))
	}
	f.node.data, f.node.dirty = f.node.data[:size], f.node.dirty[:size]
	return nil
}

// Sync marks data as clean even if it fails, as Linux does. A retry then succeeds without
// persisting that data.
func (f *memFile) Sync() error {
	err := f.fs.faultUnlocked("sync", f.name) // without the lock, so that the injected function can block
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	n := f.node
	synced := make([]byte, len(n.data))
	copy(synced, n.synced)
	for i := range n.data {
		if n.dirty[i] && err == nil {
			synced[i] = n.data[i]
		}
		n.dirty[i] = false
	}
	n.synced = synced
	return err
}

func (m *FS) faultUnlocked(op, name string) error {
	m.mu.Lock()
	fault := m.fault
	m.mu.Unlock()
	if fault == nil {
		return nil
	}
	return fault(op, name)
}

// Inject sets a function that is called before every operation with the operation's name and
// the file's name. The operations are "list", "read", "create", "open", "remove", "syncdir",
// "write", "truncate" and "sync". If the function returns an error, the operation fails with
// it. A failed write stores the first half of its data.
//
// Inject can be called while the file system is in use. Pass nil to remove the function.
func (m *FS) Inject(fault func(op, name string) error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fault = fault
}

func (f *memFile) Close() error { return nil }
