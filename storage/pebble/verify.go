package pebble

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage/claim"
)

// VerifyBackup reports whether a backup can be restored, and how many records it has: its
// files are those of the manifest, byte for byte, and everything in them can be read. Sums
// say that a copy is what was written; reading says that what was written was sound, which
// a store that was damaged before its backup is not. It changes nothing.
func VerifyBackup(ctx context.Context, fs vfs.FS, dir string) (m *Manifest, records int64, err error) {
	if m, err = ReadManifest(fs, dir); err != nil {
		return nil, 0, err
	}
	from := fs.PathJoin(dir, backupDB)
	if err := m.checkNoExtraFiles(fs, from); err != nil {
		return nil, 0, err
	}
	for _, want := range m.Files {
		if err := context.Cause(ctx); err != nil {
			return nil, 0, err
		}
		got, err := checksumFile(ctx, fs, fs.PathJoin(from, want.Name), 0)
		if err != nil {
			return nil, 0, fmt.Errorf("%w: %s: %w", ErrBackup, want.Name, err)
		}
		if got.Bytes != want.Bytes || got.SHA256 != want.SHA256 {
			return nil, 0, errChanged(want.Name)
		}
	}
	records, err = readBackup(ctx, fs, dir)
	return m, records, err
}

func errChanged(name string) error {
	return fmt.Errorf("%w: %s does not match the size or checksum in the manifest", ErrBackup, name)
}

// checkNoExtraFiles reports a file that the manifest does not name.
func (m *Manifest) checkNoExtraFiles(fs vfs.FS, dir string) error {
	names, err := fs.List(dir)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrBackup, err)
	}
	for _, name := range names {
		if !slices.ContainsFunc(m.Files, func(f ManifestFile) bool { return f.Name == name }) {
			return fmt.Errorf("%w: %s is not listed in the manifest", ErrBackup, name)
		}
	}
	return nil
}

// readBackup reads all that is in the engine's files of a backup.
func readBackup(ctx context.Context, fs vfs.FS, dir string) (records int64, err error) {
	s := &Store{cfg: Config{Dir: dir, FS: noLockFS{fs}, readOnly: true}.withDefaults()}
	if err := s.openDB(true); err != nil {
		return 0, fmt.Errorf("%w: %w", ErrBackup, err)
	}
	defer func() { err = errors.Join(err, s.db.Close()) }()
	return s.verifyEngine(ctx)
}

// noLockFS takes no locks: they are files, and a backup is only looked at.
type noLockFS struct{ vfs.FS }

func (noLockFS) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

// cancelCheckEvery is after how many keys whoever reads everything looks whether to go on.
const cancelCheckEvery = 1024

// verifyEngine reads what is in the engine, and returns how many records there are. What
// cannot be read is ErrBackup.
func (s *Store) verifyEngine(ctx context.Context) (records int64, err error) {
	it, err := s.db.NewIterWithContext(ctx, nil)
	if err != nil {
		return 0, fmt.Errorf("%w: %w", ErrBackup, err)
	}
	defer func() {
		if closeErr := it.Close(); err == nil && closeErr != nil {
			err = fmt.Errorf("%w: %w", ErrBackup, closeErr)
		}
	}()
	n := 0
	for valid := it.First(); valid; valid = it.Next() {
		if n++; n%cancelCheckEvery == 0 && ctx.Err() != nil {
			return 0, context.Cause(ctx)
		}
		value, err := it.ValueAndErr()
		if err == nil {
			err = s.verifyEntry(it.Key(), value)
		}
		if err != nil {
			return 0, fmt.Errorf("%w: %w", ErrBackup, err)
		}
		if it.Key()[0] == recordPrefix {
			records++
		}
	}
	return records, nil
}

// verifyEntry reports what is wrong with a key and its value.
func (s *Store) verifyEntry(key, value []byte) error {
	switch key[0] {
	case registryPrefix:
		_, err := checkedPayload(key, value)
		return err
	case recordPrefix:
		return s.verifyRecord(key, value)
	case expiryPrefix:
		return eachInExpiryEntry(value, func(indexed []byte) error {
			_, err := parseRecordKey(indexed)
			return err
		})
	case metaPrefix:
		if bytes.HasPrefix(key, unfinishedLower) {
			return decodeSummary(new(claim.Record), value)
		}
		_, err := s.readMeta()
		return err
	case bodyPrefix:
		return nil // any bytes
	}
	return errBadKey
}

// verifyRecord looks at a record, and whether its result is there.
func (s *Store) verifyRecord(encoded, value []byte) error {
	key, err := parseRecordKey(encoded)
	if err != nil {
		return err
	}
	separateBody, err := decodeRecord(new(claim.Record), key, value)
	if err != nil || !separateBody {
		return err
	}
	_, closer, err := s.db.Get(appendBodyKey(nil, encoded))
	if errors.Is(err, pebble.ErrNotFound) {
		return fmt.Errorf("%w: its result is missing", errBadRecord)
	}
	if err != nil {
		return err
	}
	return closer.Close()
}

// backupsLock is the file by which a process has a folder of backups for itself.
const backupsLock = "LOCK.backups"

// HoldBackups makes a folder for backups, for good, and keeps other processes out of it
// until it is closed: two that delete what the other is making would lose both. What else
// is in the folder is left alone.
func HoldBackups(fs vfs.FS, dir string) (io.Closer, error) {
	if err := makeDir(fs, dir); err != nil {
		return nil, fmt.Errorf("create the backup directory: %w", err)
	}
	lock, err := fs.Lock(fs.PathJoin(dir, backupsLock))
	if err != nil {
		return nil, fmt.Errorf("%s is in use by another server, or cannot be locked; each server needs a separate backup directory: %w", dir, err)
	}
	return lock, nil
}

// Ended reports whether a backup was made to its end, whoever made it, and whatever became
// of it since.
func Ended(fs vfs.FS, dir string) (bool, error) {
	_, err := fs.Stat(fs.PathJoin(dir, ManifestName))
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// RemoveBackup deletes a backup, or what there is of one. The manifest goes first, for
// good: whatever is left after a crash is no backup.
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
