package pebble

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/internal/progress"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// A restored store must not reuse the fencing tokens that the original store issued after the
// backup. A new token is the store time in microseconds, but never below a floor. The floor comes
// from meta.ceil, the stored upper bound of the tokens issued so far. A restore raises that bound
// by the margins below, so tokens are not reused even if the local clock is wrong.
const (
	// restoreFloorJump is the margin over the backup's meta.ceil. Restarts and takeovers cannot
	// have raised the original store's tokens that far since the backup.
	restoreFloorJump = 24 * time.Hour
	// restoreClockJump is the margin over store time. The original store cannot have run that long
	// after the backup. The margin applies to tokens and is not added to store time itself, so
	// repeated restores do not add ten years each.
	restoreClockJump = 10 * 365 * 24 * time.Hour
)

func restoredCeiling(ceil claim.Fence, now claim.Time) claim.Fence {
	return max(ceil+claim.Fence(restoreFloorJump/time.Microsecond), claim.Fence(now.Add(restoreClockJump)))
}

// restoringName is a marker file that exists during a restore. Without it, Open could mistake an
// interrupted restore for a new, empty store.
const restoringName = "RESTORING"

// hasRestoreMarker also finds a marker that a killed restore did not finish writing.
func hasRestoreMarker(names []string) bool {
	return slices.Contains(names, restoringName) || slices.Contains(names, restoringName+tmpSuffix)
}

// RestoreConfig configures Restore.
type RestoreConfig struct {
	// From is the backup directory. Dir is the store directory to create. Both are required.
	From, Dir string
	// Clock is the time of the restore; required. FS is vfs.Default when nil.
	Clock func() time.Time
	FS    vfs.FS
	// Finish, if set, is called with the restored store before any other process can open it. It
	// can record there that writes after the backup were lost.
	Finish func(ctx context.Context, s *Store, m *Manifest) error
}

// Restore creates a store from a backup. It verifies every file and record, advances fencing tokens
// past any that the original store may have issued, and advances store time to the present. The
// store in Dir cannot be opened unless Restore succeeds.
func Restore(ctx context.Context, r RestoreConfig) (*Manifest, error) {
	if r.From == "" || r.Dir == "" || r.Clock == nil {
		return nil, errors.New("restore: From, Dir and Clock are required")
	}
	r.FS = withPrivateFiles(r.FS, r.Dir)
	m, err := ReadManifest(r.FS, r.From)
	if err != nil {
		return nil, fmt.Errorf("restore: %w", err)
	}
	if err := r.checkDirEmpty(); err != nil {
		return nil, fmt.Errorf("restore: %w", err)
	}
	if err := makeDir(r.FS, r.Dir); err != nil {
		return nil, fmt.Errorf("restore: %w", err)
	}
	if err := writeFileAtomic(r.FS, r.Dir, restoringName, []byte("a restore was begun here\n")); err != nil {
		return nil, fmt.Errorf("restore: %w", err)
	}
	if err := r.copyFiles(ctx, m); err != nil {
		return nil, fmt.Errorf("restore: %w", err)
	}
	if err := r.initStore(); err != nil {
		return nil, fmt.Errorf("restore: %w", err)
	}
	if err := r.finish(ctx, m); err != nil {
		return nil, fmt.Errorf("restore: %w", err)
	}
	return m, nil
}

func (r *RestoreConfig) checkDirEmpty() error {
	names, err := r.FS.List(r.Dir)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return nil
	case err != nil:
		return err
	case hasRestoreMarker(names):
		return fmt.Errorf("%s contains an unfinished restore; delete the directory and restore again", r.Dir)
	case len(names) > 0:
		return fmt.Errorf("%s is not empty; restore into a new or empty directory", r.Dir)
	}
	return nil
}

// storeConfig has small log segments, because a restore commits little and the next Open replaces
// the log.
func (r *RestoreConfig) storeConfig() Config {
	return Config{Dir: r.Dir, FS: r.FS, Clock: r.Clock, LogSegmentBytes: 64 << 10, restoring: true}
}

func (r *RestoreConfig) finish(ctx context.Context, m *Manifest) error {
	s, err := Open(r.storeConfig())
	if errors.Is(err, storage.ErrDamaged) {
		return fmt.Errorf("%w: %w", ErrBackup, err) // the checksums matched, so the backup itself is corrupt
	}
	if err != nil {
		return err
	}
	_, err = s.verifyEngine(ctx)
	if err == nil && r.Finish != nil {
		err = r.Finish(ctx, s, m)
	}
	if err = errors.Join(err, s.Close()); err != nil {
		return err
	}
	if err := r.FS.Remove(r.FS.PathJoin(r.Dir, restoringName)); err != nil {
		return err
	}
	return syncDir(r.FS, r.Dir)
}

func (r *RestoreConfig) copyFiles(ctx context.Context, m *Manifest) error {
	from, to := r.FS.PathJoin(r.From, backupDB), r.FS.PathJoin(r.Dir, "db")
	if err := m.checkNoExtraFiles(r.FS, from); err != nil {
		return err
	}
	if err := makeDir(r.FS, to); err != nil {
		return err
	}
	for i, f := range m.Files {
		progress.Report(ctx, progress.Step{Phase: "copying files", Done: int64(i), Total: int64(len(m.Files))})
		if err := context.Cause(ctx); err != nil {
			return err
		}
		if err := r.copyFile(r.FS.PathJoin(from, f.Name), r.FS.PathJoin(to, f.Name), &f); err != nil {
			return err
		}
	}
	return syncDir(r.FS, to)
}

func (r *RestoreConfig) copyFile(from, to string, want *ManifestFile) (err error) {
	in, err := r.FS.Open(from)
	if err != nil {
		return fmt.Errorf("%w: %s: %w", ErrBackup, want.Name, err)
	}
	defer func() { err = errors.Join(err, in.Close()) }()
	out, err := r.FS.Create(to, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	h := sha256.New()
	n, err := io.Copy(io.MultiWriter(h, out), in) // hash first, because vfs.File.Write may modify the buffer
	if err = errors.Join(err, out.Sync(), out.Close()); err != nil {
		return fmt.Errorf("copy %s: %w", want.Name, err)
	}
	if n != want.Bytes || hex.EncodeToString(h.Sum(nil)) != want.SHA256 {
		return errChanged(want.Name)
	}
	return nil
}

// initStore logs a commit that advances store time and fencing tokens. It then writes the file that
// identifies the directory as a store.
func (r *RestoreConfig) initStore() error {
	s := &Store{cfg: r.storeConfig().withDefaults()}
	if err := s.openDB(true); err != nil {
		return err
	}
	m, err := s.readMeta()
	if err = errors.Join(err, s.db.Close()); err != nil {
		return fmt.Errorf("%w: %w", ErrBackup, err)
	}
	now := claim.FromTime(r.Clock())
	next := meta{seq: m.seq + 1, hwm: max(m.hwm, now)}
	next.ceil = restoredCeiling(m.ceil, next.hwm)
	s.wal = newWAL(&s.cfg)
	if err := s.wal.begin(m.segment); err != nil {
		return err
	}
	if err := errors.Join(s.wal.write([]*commit{{meta: next}}), s.wal.close()); err != nil {
		return err
	}
	return s.writeIdentity()
}
