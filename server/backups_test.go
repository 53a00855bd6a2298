package server_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/backup"
	"github.com/warifu/warifu/storage/registry"
)

// fakeBackupStore keeps backups in memory. Each backup blocks until finish receives a value.
type fakeBackupStore struct {
	mu      sync.Mutex
	backups map[string]backup.Made
	finish  chan struct{}
	free    int64
}

func (s *fakeBackupStore) Backup(ctx context.Context, name string) (backup.Made, error) {
	s.put(backup.Made{Name: name})
	select {
	case <-s.finish:
	case <-ctx.Done():
		return backup.Made{}, ctx.Err()
	}
	m := backup.Made{Name: name, Whole: true, Of: time.Unix(1, 0), Files: 2, Bytes: 3}
	s.put(m)
	return m, nil
}

func (s *fakeBackupStore) put(m backup.Made) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.backups[m.Name] = m
}

func (s *fakeBackupStore) List() (all []backup.Made, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.backups {
		all = append(all, m)
	}
	return all, nil
}

func (s *fakeBackupStore) Delete(name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.backups, name)
	return nil
}

func (s *fakeBackupStore) Room() (free, needs int64, err error) { return s.free, 1, nil }

// installWithBackups starts an installation whose backup disk has free bytes. A backup needs 1.
func installWithBackups(t *testing.T, free int64) (*installation, *fakeBackupStore) {
	t.Helper()
	s := &fakeBackupStore{backups: map[string]backup.Made{}, finish: make(chan struct{}), free: free}
	in := newInstallation(t, func(c *server.Config) {
		var err error
		c.Platform.Backups, err = backup.New(backup.Config{Store: s, Clock: c.Clock, Pause: c.Platform.Pause})
		if err != nil {
			t.Fatal(err)
		}
	})
	return in, s
}

func wantRefused(t *testing.T, err error, want warifuv1.Reason) {
	t.Helper()
	if err == nil {
		t.Errorf("no error, want %v", want)
	} else if got := errorInfo(t, err).GetReason(); got != want {
		t.Errorf("%v: reason %v, want %v", err, got, want)
	}
}

func TestBackupCanBeStartedListedAndDeletedWithAudit(t *testing.T) {
	t.Parallel()
	in, s := installWithBackups(t, 1)
	api, ctx := in.platformAdmin("platform"), t.Context()
	list := func() *warifuv1.ListBackupsResponse {
		t.Helper()
		all, err := api.ListBackups(ctx, &warifuv1.ListBackupsRequest{})
		if err != nil {
			t.Fatal(err)
		}
		return all
	}
	dry := changeAtVersion(0)
	dry.DryRun = true
	if res, err := api.StartBackup(ctx, &warifuv1.StartBackupRequest{Change: dry}); err != nil || res.GetBackup().GetName() != "" || len(list().GetBackups()) != 0 {
		t.Fatalf("dry run = %v, %v, want no backup", res, err)
	}
	res, err := api.StartBackup(ctx, &warifuv1.StartBackupRequest{Change: changeAtVersion(0)})
	if err != nil || res.GetBackup().GetState() != warifuv1.BackupState_BACKUP_STATE_RUNNING {
		t.Fatalf("StartBackup = %v, %v, want a running backup", res, err)
	}
	name := res.GetBackup().GetName()
	_, err = api.StartBackup(ctx, &warifuv1.StartBackupRequest{Change: changeAtVersion(0)})
	wantRefused(t, err, warifuv1.Reason_REASON_PRECONDITION)
	_, err = api.DeleteBackup(ctx, &warifuv1.DeleteBackupRequest{Name: name, Change: changeAtVersion(0)})
	wantRefused(t, err, warifuv1.Reason_REASON_PRECONDITION)
	s.finish <- struct{}{}
	poll.Eventually(t, "the backup to finish", func() bool {
		all := list().GetBackups()
		return len(all) == 1 && all[0].GetState() == warifuv1.BackupState_BACKUP_STATE_WHOLE
	})
	if b := list().GetBackups()[0]; b.GetName() != name || b.GetBytes() != 3 || b.GetFiles() != 2 || b.GetOf().GetSeconds() != 1 {
		t.Errorf("backup = %v, want the store's name, size, file count and time", b)
	}
	if text := in.metricsText(); !strings.Contains(text, "warifu_backup_failures_total 0") || strings.Contains(text, "warifu_backup_last_timestamp_seconds 0\n") {
		t.Error("the metrics lack the backup's time or zero failures")
	}
	if _, err := api.DeleteBackup(ctx, &warifuv1.DeleteBackupRequest{Name: name, Change: dry}); err != nil || len(list().GetBackups()) != 1 {
		t.Errorf("dry-run delete = %v, want the backup kept", err)
	}
	if _, err := api.DeleteBackup(ctx, &warifuv1.DeleteBackupRequest{Name: name, Change: changeAtVersion(0)}); err != nil || len(list().GetBackups()) != 0 {
		t.Errorf("DeleteBackup = %v, want the backup deleted", err)
	}
	_, err = api.DeleteBackup(ctx, &warifuv1.DeleteBackupRequest{Name: name, Change: changeAtVersion(0)})
	wantRefused(t, err, warifuv1.Reason_REASON_NOT_FOUND)
	page, err := in.registryStore.Audit(ctx, registry.AuditQuery{Scope: registry.Platform(), Limit: registry.PageMax})
	if err != nil {
		t.Fatal(err)
	}
	var log []string
	for _, e := range page.Entries {
		if strings.HasPrefix(e.Action, "backup.") && e.Reason != "" && e.Actor != "" {
			log = append(log, e.Action)
		}
	}
	if slices.Sort(log); strings.Join(log, " ") != "backup.delete backup.start" {
		t.Errorf("audit actions = %s, want backup.delete and backup.start", log)
	}
}

func TestBackupCallsNeedADirectoryAReasonAndSpace(t *testing.T) {
	t.Parallel()
	without, full := newInstallation(t), func() *installation { in, _ := installWithBackups(t, 0); return in }()
	for name, row := range map[string]struct {
		in   *installation
		call func(*installation) error
		want warifuv1.Reason
	}{
		"start without a directory": {without, func(in *installation) error {
			_, err := in.platformAdmin("platform").StartBackup(t.Context(), &warifuv1.StartBackupRequest{Change: changeAtVersion(0)})
			return err
		}, warifuv1.Reason_REASON_PRECONDITION},
		"list without a directory": {without, func(in *installation) error {
			_, err := in.platformAdmin("platform").ListBackups(t.Context(), &warifuv1.ListBackupsRequest{})
			return err
		}, warifuv1.Reason_REASON_PRECONDITION},
		"no reason": {full, func(in *installation) error {
			_, err := in.platformAdmin("platform").StartBackup(t.Context(), &warifuv1.StartBackupRequest{})
			return err
		}, warifuv1.Reason_REASON_INVALID_FIELD},
		"no disk space": {full, func(in *installation) error {
			_, err := in.platformAdmin("platform").StartBackup(t.Context(), &warifuv1.StartBackupRequest{Change: changeAtVersion(0)})
			return err
		}, warifuv1.Reason_REASON_PRECONDITION},
		"a path as the name": {full, func(in *installation) error {
			_, err := in.platformAdmin("platform").DeleteBackup(t.Context(), &warifuv1.DeleteBackupRequest{Name: "../store", Change: changeAtVersion(0)})
			return err
		}, warifuv1.Reason_REASON_NOT_FOUND},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			wantRefused(t, row.call(row.in), row.want)
		})
	}
}
