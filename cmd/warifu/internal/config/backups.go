package config

import (
	"errors"
	"time"

	"github.com/warifu/warifu/server/backup"
)

// backupConfig holds the settings for online backups of the embedded store.
type backupConfig struct {
	BackupDir   string        `yaml:"backup_dir"`
	BackupEvery time.Duration `yaml:"backup_every"`
	BackupKeep  int32         `yaml:"backup_keep"`
}

// validateBackups checks the settings without accessing the directory.
func (c *Config) validateBackups() error {
	var errs validationErrors
	if c.BackupEvery != 0 && c.BackupEvery < backup.EveryMin {
		errs.addf("backup_every", "must be 0 or at least %v, not %v", backup.EveryMin, c.BackupEvery)
	}
	if c.BackupKeep < 1 || c.BackupKeep > backup.KeepMax {
		errs.addf("backup_keep", "must be between 1 and %d, not %d", backup.KeepMax, c.BackupKeep)
	}
	switch {
	case c.BackupDir == "" && c.BackupEvery != 0:
		errs.addf("backup_dir", "is required when backup_every is set")
	case c.BackupDir != "" && c.target.IsSQL():
		errs.addf("backup_dir", "applies only to the embedded store; back up a database with its own tools")
	}
	return errors.Join(errs...)
}
