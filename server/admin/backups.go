package admin

import (
	"context"
	"errors"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/backup"
	"github.com/warifu/warifu/server/fault"
)

var (
	errNoBackups = fault.New(warifuv1.Reason_REASON_PRECONDITION,
		"backups are not enabled; set backup_dir for the embedded store, or back up a database with its own tools")
	errNoBackup = fault.New(warifuv1.Reason_REASON_NOT_FOUND, "no such backup in this server's backup directory")
)

// StartBackup starts a backup in the background.
func (s *platformService) StartBackup(ctx context.Context, m *warifuv1.StartBackupRequest) (*warifuv1.StartBackupResponse, error) {
	backups, actor, err := s.prepareBackupChange(ctx, m)
	if err != nil {
		return nil, err
	}
	if err := backupFault(backups.Check()); err != nil {
		return nil, err
	}
	started := &warifuv1.Backup{State: warifuv1.BackupState_BACKUP_STATE_RUNNING}
	if m.GetChange().GetDryRun() {
		return &warifuv1.StartBackupResponse{Backup: started}, nil
	}
	if err := s.writeAuditEntry(ctx, actor, "backup.start", "backup", m, nil); err != nil {
		return nil, err
	}
	started.Name, err = backups.Start()
	return &warifuv1.StartBackupResponse{Backup: started}, backupFault(err)
}

// ListBackups lists this server's backups.
func (s *platformService) ListBackups(context.Context, *warifuv1.ListBackupsRequest) (*warifuv1.ListBackupsResponse, error) {
	backups := s.cfg.Backups
	if backups == nil {
		return nil, errNoBackups
	}
	running := backups.Running()
	all, err := backups.List()
	if err != nil {
		return nil, fault.Internal(err)
	}
	stats := backups.Stats()
	res := &warifuv1.ListBackupsResponse{Keep: uint32(backups.Keep), LastError: stats.Error} //nolint:gosec // at most KeepMax
	if stats.Every > 0 {
		res.Every = durationpb.New(stats.Every)
	}
	for i := range all[:min(len(all), backup.KeepMax)] {
		b := backupMessage(&all[i], running)
		if b.GetName() == running {
			b.PercentDone = uint32(backups.PercentDone()) //nolint:gosec // 0-100
		}
		res.Backups = append(res.Backups, b)
	}
	return res, nil
}

// DeleteBackup deletes a backup.
func (s *platformService) DeleteBackup(ctx context.Context, m *warifuv1.DeleteBackupRequest) (*warifuv1.DeleteBackupResponse, error) {
	backups, actor, err := s.prepareBackupChange(ctx, m)
	if err != nil {
		return nil, err
	}
	all, err := backups.List()
	if err != nil {
		return nil, fault.Internal(err)
	}
	var before *warifuv1.Backup
	for i := range all {
		if all[i].Name == m.GetName() {
			before = backupMessage(&all[i], backups.Running())
		}
	}
	switch {
	case before == nil:
		return nil, errNoBackup
	case before.GetState() == warifuv1.BackupState_BACKUP_STATE_RUNNING:
		return nil, backupFault(backup.ErrRunning)
	}
	if m.GetChange().GetDryRun() {
		return &warifuv1.DeleteBackupResponse{}, nil
	}
	if err := s.writeAuditEntry(ctx, actor, "backup.delete", m.GetName(), m, before); err != nil {
		return nil, err
	}
	return &warifuv1.DeleteBackupResponse{}, backupFault(backups.Delete(m.GetName()))
}

// prepareBackupChange validates the request and checks that backups are enabled.
func (s *platformService) prepareBackupChange(ctx context.Context, m changeRequest) (*backup.Keeper, *caller, error) {
	if err := validateChange(m.GetChange(), false); err != nil {
		return nil, nil, err
	}
	if s.cfg.Backups == nil {
		return nil, nil, errNoBackups
	}
	actor, err := s.resolveCaller(ctx, "")
	return s.cfg.Backups, actor, err
}

func backupFault(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, backup.ErrNone):
		return errNoBackup
	case errors.Is(err, backup.ErrRunning), errors.Is(err, backup.ErrNamed), errors.Is(err, backup.ErrRoom):
		return fault.New(warifuv1.Reason_REASON_PRECONDITION, err.Error())
	}
	return fault.Internal(err)
}

func backupMessage(m *backup.Made, running string) *warifuv1.Backup {
	out := &warifuv1.Backup{Name: m.Name, State: warifuv1.BackupState_BACKUP_STATE_BROKEN}
	switch {
	case m.Name == running:
		out.State = warifuv1.BackupState_BACKUP_STATE_RUNNING
	case m.Whole:
		out.State, out.Of, out.Files, out.Bytes = warifuv1.BackupState_BACKUP_STATE_WHOLE, timestamppb.New(m.Of), uint32(m.Files), m.Bytes //nolint:gosec // file counts are small
	}
	return out
}
