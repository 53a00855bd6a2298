package pebble

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/internal/progress"
	"github.com/warifu/warifu/storage/claim"
)

// VerifyBackup checks that a backup can be restored and counts its records, without modifying it.
// It compares the files with the manifest's checksums. It also decodes every entry, because
// checksums do not reveal corruption from before the backup.
func VerifyBackup(ctx context.Context, fs vfs.FS, dir string) (m *Manifest, records int64, err error) {
	if m, err = ReadManifest(fs, dir); err != nil {
		return nil, 0, err
	}
	from := fs.PathJoin(dir, backupDB)
	if err := m.checkNoExtraFiles(fs, from); err != nil {
		return nil, 0, err
	}
	for i, want := range m.Files {
		progress.Report(ctx, progress.Step{Phase: "checksumming files", Done: int64(i), Total: int64(len(m.Files))})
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

func readBackup(ctx context.Context, fs vfs.FS, dir string) (records int64, err error) {
	s := &Store{cfg: Config{Dir: dir, FS: noLockFS{fs}, readOnly: true}.withDefaults()}
	if err := s.openDB(true); err != nil {
		return 0, fmt.Errorf("%w: %w", ErrBackup, err)
	}
	defer func() { err = errors.Join(err, s.db.Close()) }()
	return s.verifyEngine(ctx)
}

// noLockFS creates no lock files, so that a read-only open leaves the directory unchanged.
type noLockFS struct{ vfs.FS }

func (noLockFS) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

const cancelCheckEvery = 1024

// verifyEngine decodes every entry and counts the records. It returns ErrBackup for a bad entry.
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
		if n++; n%cancelCheckEvery == 0 {
			if ctx.Err() != nil {
				return 0, context.Cause(ctx)
			}
			progress.Report(ctx, progress.Step{Phase: "checking records", Done: records})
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
		return nil // bodies are opaque
	}
	return errBadKey
}

// verifyRecord checks that a record decodes, and that its separately stored body exists.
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
