package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/server/backup"
	"github.com/warifu/warifu/storage/pebble"
)

// backupBytesPerSecond throttles an online backup. In BenchmarkClaimLatencyDuringBackup (one writer,
// two busy cores), claims kept 82-89% of their throughput with this limit and 49-53% without.
const backupBytesPerSecond = 64 << 20

// openBackups sets up online backups of the embedded store if backup_dir is set.
func (d *daemon) openBackups(comps *components, store *stores.Store) (err error) {
	if d.config.BackupDir == "" {
		return nil
	}
	fs := cmp.Or(d.sys.Disk, vfs.Default)
	if comps.backupLock, err = pebble.HoldBackups(fs, d.config.BackupDir); err != nil {
		return exit.With(exit.Precondition, fmt.Errorf("backup_dir: %w", err))
	}
	dir := &backupDir{store: store.Embedded, fs: fs, dir: d.config.BackupDir}
	if err := dir.restrict(); err != nil {
		d.log.Warn("other users can read some backups; make this user their owner", "cause", err)
	}
	comps.admin.Backups, err = backup.New(backup.Config{
		Store: dir, Every: d.config.BackupEvery, Keep: int(d.config.BackupKeep),
		Clock: d.sys.Now, Pause: backoff.Sleep, Logger: d.log,
	})
	return err
}

// backupDir manages the embedded store's backups, one per subdirectory of dir.
type backupDir struct {
	store *pebble.Store
	fs    vfs.FS
	dir   string
}

func (d *backupDir) path(name string) string { return d.fs.PathJoin(d.dir, name) }

// restrict takes other users' permissions from the existing backups.
func (d *backupDir) restrict() error {
	names, err := d.fs.List(d.dir)
	for _, name := range names {
		if backup.IsName(name) {
			err = errors.Join(err, pebble.RestrictBackup(d.fs, d.path(name)))
		}
	}
	return err
}

func (d *backupDir) Backup(ctx context.Context, name string) (backup.Made, error) {
	m, err := d.store.Backup(ctx, d.path(name), backupBytesPerSecond)
	if err != nil {
		return backup.Made{}, err
	}
	return completeBackup(name, m), nil
}

func completeBackup(name string, m *pebble.Manifest) backup.Made {
	return backup.Made{Name: name, Whole: true, Of: m.Of.Std(), Files: len(m.Files), Bytes: m.Bytes()}
}

// List treats a backup as complete if its manifest is valid. Checking every file, as `backups
// verify` does, would read all backups in full.
func (d *backupDir) List() ([]backup.Made, error) {
	names, err := d.fs.List(d.dir)
	if err != nil {
		return nil, fmt.Errorf("backup_dir: %w", err)
	}
	var all []backup.Made
	for _, name := range names {
		if !backup.IsName(name) {
			continue
		}
		ended, err := pebble.Ended(d.fs, d.path(name))
		if err != nil {
			return nil, fmt.Errorf("backup_dir: %w", err)
		}
		entry := backup.Made{Name: name, Unended: !ended}
		if m, err := pebble.ReadManifest(d.fs, d.path(name)); err == nil {
			entry = completeBackup(name, m)
		}
		all = append(all, entry)
	}
	return all, nil
}

func (d *backupDir) Delete(name string) error { return pebble.RemoveBackup(d.fs, d.path(name)) }

// Room returns the free disk space and the space that a backup needs: the store's full size, plus
// the free space below which the store refuses new claims.
//
// The full size counts even though a backup uses hard links where it can. A linked file keeps using
// space after the store deletes it, and a backup on another disk must copy every file.
func (d *backupDir) Room() (free, needs int64, err error) {
	stats, err := d.store.Stats(context.Background())
	if err != nil {
		return 0, 0, err
	}
	needs = stats.DiskBytes + pebble.FreeClaimsMinDefault
	usage, err := d.fs.GetDiskUsage(d.dir)
	if errors.Is(err, vfs.ErrUnsupported) { // in-memory file system in tests
		return needs, needs, nil
	}
	return int64(min(usage.AvailBytes, 1<<62)), needs, err
}
