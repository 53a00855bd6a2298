package pebble

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/internal/progress"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// A backup is a directory with the files of the Pebble engine and a manifest of their sizes and
// SHA-256 sums. It needs no write-ahead log, because Backup first flushes all writes to the engine.
//
// A backup lacks the identity file that marks a directory as a store, so it cannot be opened
// directly. It must go through Restore, which advances store time and the fencing tokens.
const (
	// ManifestName is the manifest file. It is written last, so it marks a backup as complete.
	ManifestName   = "BACKUP"
	manifestFormat = 1
	backupDB       = "db"
)

// ErrBackup means that a backup is incomplete, corrupt or unsupported. Restore another one.
var ErrBackup = errors.New("invalid backup")

// CheckNotBackup returns an error if dir holds a backup instead of a store.
func CheckNotBackup(fs vfs.FS, dir string) error {
	names, _ := fs.List(dir) // the directory may not exist yet, and Open reports other errors
	if !slices.Contains(names, ManifestName) || slices.Contains(names, identityName) || hasRestoreMarker(names) {
		return nil
	}
	return fmt.Errorf("%s is a backup, not a data directory; restore it into an empty directory with 'warifu restore from BACKUP --data DATA'", dir)
}

// Manifest describes a backup.
type Manifest struct {
	Format int `json:"format"`
	// Store is the store's format version.
	Store int `json:"store_format"`
	// Of is the store time of the backup, which contains every write acknowledged before then.
	Of claim.Time `json:"of_us"`
	// Files lists the engine's files, sorted by name.
	Files []ManifestFile `json:"files"`
	Sum   uint32         `json:"sum"` // checksum of the other fields
}

// ManifestFile is one file of a backup.
type ManifestFile struct {
	Name   string `json:"name"`
	Bytes  int64  `json:"bytes"`
	SHA256 string `json:"sha256"`
}

// Bytes returns the total size of the files.
func (m *Manifest) Bytes() (n int64) {
	for i := range m.Files {
		n += m.Files[i].Bytes
	}
	return n
}

func (m *Manifest) sum() uint32 {
	text := fmt.Appendf(nil, "%d %d %d", m.Format, m.Store, m.Of)
	for _, f := range m.Files {
		text = fmt.Appendf(text, " %q %d %s", f.Name, f.Bytes, f.SHA256)
	}
	return crc32.Checksum(text, castagnoli)
}

// Backup writes an online backup into dir, which must not exist. If dir is on the store's disk, the
// SSTables are hard links, so copy the backup elsewhere to survive a disk failure.
//
// Backup reads every file once to checksum it. The rate argument caps these reads, in bytes per
// second (0 = unlimited), to leave disk bandwidth for claims. After an error, the caller should
// delete dir.
func (s *Store) Backup(ctx context.Context, dir string, rate int64) (*Manifest, error) {
	if err := s.enter(ctx, 0); err != nil {
		return nil, err
	}
	defer s.closeMu.RUnlock()
	fs := s.cfg.FS
	switch _, err := fs.Stat(dir); {
	case err == nil:
		return nil, fmt.Errorf("back up: %s already exists", dir)
	case !errors.Is(err, os.ErrNotExist):
		return nil, fmt.Errorf("back up: %w", err)
	}
	asOf, err := s.flushAll(ctx)
	if err != nil {
		return nil, fmt.Errorf("back up: %w", err)
	}
	if err := makeDir(fs, dir); err != nil {
		return nil, fmt.Errorf("back up: %w", err)
	}
	if err := s.db.Checkpoint(fs.PathJoin(dir, backupDB)); err != nil {
		return nil, fmt.Errorf("back up: %w", err)
	}
	m := &Manifest{Format: manifestFormat, Store: s.format(), Of: asOf}
	if m.Files, err = checksumFiles(ctx, fs, fs.PathJoin(dir, backupDB), rate); err != nil {
		return nil, fmt.Errorf("back up: %w", err)
	}
	m.Sum = m.sum()
	if err := writeManifest(fs, dir, m); err != nil {
		return nil, fmt.Errorf("back up: %w", err)
	}
	return m, nil
}

// flushAll waits until all earlier writes are in the engine. It returns the store time of the last
// of them.
func (s *Store) flushAll(ctx context.Context) (asOf claim.Time, err error) {
	s.mu.Lock()
	asOf = s.mu.last.hwm
	last := s.mu.memtables.active
	s.mu.Unlock()
	for {
		s.mu.Lock()
		tables := &s.mu.memtables
		if tables.active == last {
			s.freeze() // does nothing if the memtable is empty or the flush queue is full
		}
		wait := last
		if tables.active == last {
			if len(tables.frozen) == 0 {
				s.mu.Unlock()
				return asOf, nil
			}
			wait = tables.frozen[0]
		}
		s.mu.Unlock()
		select {
		case <-wait.flushed:
		case <-s.closing:
			return 0, storage.ErrClosed
		case <-ctx.Done():
			return 0, fmt.Errorf("flush the memtable: %w: %w", storage.ErrUnavailable, context.Cause(ctx))
		}
		if wait == last {
			return asOf, nil
		}
	}
}

// checksumFiles syncs and checksums every file in dir.
func checksumFiles(ctx context.Context, fs vfs.FS, dir string, rate int64) ([]ManifestFile, error) {
	names, err := fs.List(dir)
	if err != nil {
		return nil, fmt.Errorf("list the files: %w", err)
	}
	slices.Sort(names)
	var files []ManifestFile
	for i, name := range names {
		progress.Report(ctx, progress.Step{Phase: "checksumming files", Done: int64(i), Total: int64(len(names))})
		if err := context.Cause(ctx); err != nil {
			return nil, err
		}
		f, err := checksumFile(ctx, fs, fs.PathJoin(dir, name), rate)
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", name, err)
		}
		f.Name = name
		files = append(files, f)
	}
	return files, syncDir(fs, dir)
}

func checksumFile(ctx context.Context, fs vfs.FS, path string, rate int64) (file ManifestFile, err error) {
	f, err := fs.Open(path)
	if err != nil {
		return file, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	h := sha256.New()
	wait := func(d time.Duration) error { return backoff.Sleep(ctx, d) }
	if file.Bytes, err = io.CopyBuffer(h, &throttledReader{from: f, rate: rate, wait: wait}, make([]byte, checksumBufferBytes)); err != nil {
		return file, err
	}
	file.SHA256 = hex.EncodeToString(h.Sum(nil))
	return file, f.Sync()
}

// checksumBufferBytes is large, so that the throttling sleep after each read is long enough for the
// timer to be accurate.
const checksumBufferBytes = 1 << 20

// throttledReader limits reading to a rate in bytes per second (0 = unlimited).
type throttledReader struct {
	from io.Reader
	rate int64
	wait func(time.Duration) error // an error aborts the read
}

func (r *throttledReader) Read(p []byte) (int, error) {
	n, err := r.from.Read(p)
	if r.rate > 0 && n > 0 {
		if waitErr := r.wait(time.Duration(n) * time.Second / time.Duration(r.rate)); waitErr != nil {
			return n, waitErr
		}
	}
	return n, err
}

func writeManifest(fs vfs.FS, dir string, m *Manifest) error {
	text, err := json.MarshalIndent(m, "", " ")
	if err != nil {
		return fmt.Errorf("write the manifest: %w", err)
	}
	if err := writeFileAtomic(fs, dir, ManifestName, text); err != nil {
		return fmt.Errorf("write the manifest: %w", err)
	}
	return nil
}

// ReadManifest reads and validates a backup's manifest. It does not check the listed files.
func ReadManifest(fs vfs.FS, dir string) (*Manifest, error) {
	text, err := readFile(fs, fs.PathJoin(dir, ManifestName))
	if err != nil {
		return nil, fmt.Errorf("%w: %s has no readable %s: %w", ErrBackup, dir, ManifestName, err)
	}
	m := &Manifest{}
	switch err := json.Unmarshal(text, m); {
	case err != nil || m.Sum != m.sum():
		return nil, fmt.Errorf("%w: %s in %s is corrupt", ErrBackup, ManifestName, dir)
	case slices.ContainsFunc(m.Files, func(f ManifestFile) bool { return !isFileName(fs, f.Name) }):
		return nil, fmt.Errorf("%w: %s in %s lists a file outside the backup", ErrBackup, ManifestName, dir)
	case m.Format != manifestFormat || m.Store < identityFormatMin || m.Store > identityFormat:
		return nil, fmt.Errorf(
			"%w: %s has backup format %d and store format %d, but this binary supports %d and %d; use the version that wrote it",
			ErrBackup, dir, m.Format, m.Store, manifestFormat, identityFormat)
	}
	return m, nil
}

// isFileName reports whether name has no directory part. A manifest is untrusted input, because its
// checksum can be forged.
func isFileName(fs vfs.FS, name string) bool {
	return name != "" && name != "." && name != ".." && fs.PathBase(name) == name
}

const backupsLock = "LOCK.backups"

// HoldBackups durably creates a directory for backups and locks it until the result is closed. The
// lock stops two servers from deleting each other's unfinished backups. Existing files are kept.
func HoldBackups(fs vfs.FS, dir string) (io.Closer, error) {
	fs = withPrivateFiles(fs, dir)
	if err := makeDir(fs, dir); err != nil {
		return nil, fmt.Errorf("create the backup directory: %w", err)
	}
	lock, err := fs.Lock(fs.PathJoin(dir, backupsLock))
	if err != nil {
		return nil, fmt.Errorf("%s is in use by another server, or cannot be locked; each server needs a separate backup directory: %w", dir, err)
	}
	return lock, nil
}

// Ended reports whether the backup in dir was completed. It only checks that a manifest exists.
func Ended(fs vfs.FS, dir string) (bool, error) {
	_, err := fs.Stat(fs.PathJoin(dir, ManifestName))
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// RemoveBackup deletes a complete or partial backup. It durably deletes the manifest first, so that
// a crash cannot leave a partial backup that looks complete.
func RemoveBackup(fs vfs.FS, dir string) error {
	switch err := fs.Remove(fs.PathJoin(dir, ManifestName)); {
	case err == nil:
		if err := syncDir(fs, dir); err != nil {
			return fmt.Errorf("delete the backup: %w", err)
		}
	case !errors.Is(err, os.ErrNotExist):
		return fmt.Errorf("delete the backup: %w", err)
	}
	if err := fs.RemoveAll(dir); err != nil {
		return fmt.Errorf("delete the backup: %w", err)
	}
	return nil
}
