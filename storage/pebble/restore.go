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

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// The lost store's fencing tokens came from its floor or from its clock. A
// restore starts above both without trusting this machine's clock.
const (
	// restoreFloorJump exceeds what restarts and takeovers add to the floor.
	restoreFloorJump = 24 * time.Hour
	// restoreClockJump exceeds how long a store runs on after a backup. It is
	// added to a time, not to the floor, so repeated restores do not add it up.
	restoreClockJump = 10 * 365 * 24 * time.Hour
)

// restoringName is a file in a directory that a restore was begun in. Without it half a
// restore would look like a place for a new store, which knows of no event.
const restoringName = "RESTORING"

// RestoreConfig says what is restored where.
type RestoreConfig struct {
	// From is the backup, Dir the store's directory, which is made. Required.
	From, Dir string
	// Clock is the time of the restore; required. FS is vfs.Default when nil.
	Clock func() time.Time
	FS    vfs.FS
	// Finish is called with the open store, before there is one for anybody else: to say in
	// it what was lost. nil: nobody says so.
	Finish func(ctx context.Context, s *Store, m *Manifest) error
}

// Restore makes a store of a backup: every file is checked while it is copied, everything
// in them is read, fences go on above all that the lost store may have given out, and the
// store's clock does not run behind the time of the restore. Until it has returned without
// an error there is no store in Dir that anybody can open.
func Restore(ctx context.Context, r RestoreConfig) (*Manifest, error) {
	if r.From == "" || r.Dir == "" || r.Clock == nil {
		return nil, errors.New("restore: From, Dir and Clock are required")
	}
	if r.FS == nil {
		r.FS = vfs.Default
	}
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

// checkDirEmpty reports what is in the way in Dir.
func (r *RestoreConfig) checkDirEmpty() error {
	names, err := r.FS.List(r.Dir)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return nil
	case err != nil:
		return err
	case slices.Contains(names, restoringName):
		return fmt.Errorf("%s contains an unfinished restore; delete the directory and restore again", r.Dir)
	case len(names) > 0:
		return fmt.Errorf("%s is not empty; restore into a new or empty directory", r.Dir)
	}
	return nil
}

// finish opens the store, reads all that it has, has it say what was lost, and lets others
// open it.
func (r *RestoreConfig) finish(ctx context.Context, m *Manifest) error {
	s, err := Open(Config{Dir: r.Dir, FS: r.FS, Clock: r.Clock, restoring: true})
	if errors.Is(err, storage.ErrDamaged) {
		return fmt.Errorf("%w: %w", ErrBackup, err) // the copy is what the backup is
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

// copyFiles copies all files, and no others, and checks each.
func (r *RestoreConfig) copyFiles(ctx context.Context, m *Manifest) error {
	from, to := r.FS.PathJoin(r.From, backupDB), r.FS.PathJoin(r.Dir, "db")
	if err := m.checkNoExtraFiles(r.FS, from); err != nil {
		return err
	}
	if err := makeDir(r.FS, to); err != nil {
		return err
	}
	for _, f := range m.Files {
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
	n, err := io.Copy(io.MultiWriter(h, out), in) // the sum first: a file system may use up what it writes
	if err = errors.Join(err, out.Sync(), out.Close()); err != nil {
		return fmt.Errorf("copy %s: %w", want.Name, err)
	}
	if n != want.Bytes || hex.EncodeToString(h.Sum(nil)) != want.SHA256 {
		return errChanged(want.Name)
	}
	return nil
}

// initStore gives the copy a log that says that time has passed, and then the identity that
// makes it a store.
func (r *RestoreConfig) initStore() error {
	s := &Store{cfg: Config{Dir: r.Dir, FS: r.FS, Clock: r.Clock}.withDefaults()}
	if err := s.openDB(true); err != nil {
		return err
	}
	m, err := s.readMeta()
	if err = errors.Join(err, s.db.Close()); err != nil {
		return fmt.Errorf("%w: %w", ErrBackup, err)
	}
	now := claim.FromTime(r.Clock())
	next := meta{seq: m.seq + 1, hwm: max(m.hwm, now)}
	next.ceil = max(m.ceil+claim.Fence(restoreFloorJump/time.Microsecond), claim.Fence(next.hwm.Add(restoreClockJump)))
	s.wal = newWAL(&s.cfg)
	if err := s.wal.begin(m.segment); err != nil {
		return err
	}
	if err := errors.Join(s.wal.write([]*commit{{meta: next}}), s.wal.close()); err != nil {
		return err
	}
	return s.writeIdentity()
}
