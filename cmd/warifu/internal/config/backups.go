package config

import (
	"errors"
	"fmt"
	"time"

	"github.com/warifu/warifu/server/backup"
)

// backupConfig is what is configured of backups that a server makes of its own store.
type backupConfig struct {
	BackupDir   string        `koanf:"backup_dir"`
	BackupEvery time.Duration `koanf:"backup_every"`
	BackupKeep  count         `koanf:"backup_keep"`
}

var backupSettings = []Setting{
	{"backup_dir", "embedded store: folder where the server makes backups while it runs; empty: it makes none", "", ""},
	{"backup_every", "embedded store: how often a backup is made without being asked for; 0: never", "0s", "0s"},
	{"backup_keep", "embedded store: how many whole backups stay", "7", "7"},
}

// validateBackups checks what can be checked without the folder.
func (c *Config) validateBackups() error {
	var faults []error
	if c.BackupEvery != 0 && c.BackupEvery < backup.EveryMin {
		faults = append(faults, fmt.Errorf("backup_every: %v is not 0 or at least %v", c.BackupEvery, backup.EveryMin))
	}
	if c.BackupKeep < 1 || c.BackupKeep > backup.KeepMax {
		faults = append(faults, fmt.Errorf("backup_keep: %d is not within 1-%d", c.BackupKeep, backup.KeepMax))
	}
	switch {
	case c.BackupDir == "" && c.BackupEvery != 0:
		faults = append(faults, errors.New("backup_dir: is missing, and backup_every is there"))
	case c.BackupDir != "" && c.target.IsSQL():
		faults = append(faults, errors.New("backup_dir: is for embedded stores; databases are backed up with their own tools"))
	}
	return errors.Join(faults...)
}
