package daemon

import (
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/internal/backoff"
	"github.com/warifu/warifu/server/backup"
	"github.com/warifu/warifu/storage/pebble"
)

// backupRate is how fast a backup reads beside traffic, in bytes a second. With it one
// writer on two busy cores kept 0.82-0.89 of its claims, and 0.49-0.53 without a bound
// (BenchmarkBackup).
const backupRate = 64 << 20

// openBackups prepares backups of an embedded store, where some are configured.
func (d *daemon) openBackups(p *platform, store *stores.Store) (err error) {
	if d.config.BackupDir == "" {
		return nil
	}
	fs := d.sys.Disk
	if fs == nil {
		fs = vfs.Default
	}
	if p.backups, err = pebble.HoldBackups(fs, d.config.BackupDir); err != nil {
		return exit.With(exit.Precondition, fmt.Errorf("backup_dir: %w", err))
	}
	warnOfOpenData(d.log, d.config.BackupDir)
	p.admin.Backups, err = backup.New(backup.Config{
		Store: &backupFolder{store: store.Embedded, fs: fs, dir: d.config.BackupDir}, Every: d.config.BackupEvery, Keep: int(d.config.BackupKeep),
		Clock: d.sys.Now, Pause: backoff.Sleep, Logger: d.log,
	})
	return err
}

// backupFolder is where the backups of a store lie.
type backupFolder struct {
	store *pebble.Store
	fs    vfs.FS
	dir   string
}

func (f *backupFolder) path(name string) string { return f.fs.PathJoin(f.dir, name) }

func (f *backupFolder) Backup(ctx context.Context, name string) (backup.Made, error) {
	m, err := f.store.Backup(ctx, f.path(name), backupRate)
	if err != nil {
		return backup.Made{}, err
	}
	return wholeOf(name, m), nil
}

func wholeOf(name string, m *pebble.Manifest) backup.Made {
	return backup.Made{Name: name, Whole: true, Of: m.Of.Std(), Files: len(m.Files), Bytes: m.Bytes()}
}

// List takes a folder for whole whose manifest is: looking at all files, which `backups
// verify` does, would read all that was ever backed up.
func (f *backupFolder) List() ([]backup.Made, error) {
	names, err := f.fs.List(f.dir)
	if err != nil {
		return nil, fmt.Errorf("backup_dir: %w", err)
	}
	var all []backup.Made
	for _, name := range names {
		if !backup.IsName(name) {
			continue
		}
		ended, err := pebble.Ended(f.fs, f.path(name))
		if err != nil {
			return nil, fmt.Errorf("backup_dir: %w", err)
		}
		made := backup.Made{Name: name, Unended: !ended}
		if m, err := pebble.ReadManifest(f.fs, f.path(name)); err == nil {
			made = wholeOf(name, m)
		}
		all = append(all, made)
	}
	return all, nil
}

func (f *backupFolder) Delete(name string) error { return pebble.RemoveBackup(f.fs, f.path(name)) }

// Room wants as much as the store takes: tables that a backup shares with it stay when
// the store has written them anew, and on another disk nothing is shared. What is free
// then is still enough for claims to be taken.
func (f *backupFolder) Room() (free, needs int64, err error) {
	stats, err := f.store.Stats(context.Background())
	if err != nil {
		return 0, 0, err
	}
	needs = stats.DiskBytes + pebble.FreeClaimsMinDefault
	usage, err := f.fs.GetDiskUsage(f.dir)
	if errors.Is(err, vfs.ErrUnsupported) { // a file system of tests
		return needs, needs, nil
	}
	return int64(min(usage.AvailBytes, 1<<62)), needs, err //nolint:gosec // min keeps it in range
}
