package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/cli"
	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/pebble"
)

// After a restore, an event in the backup is still a duplicate. An event that was lost with the
// disk is not granted as new. Neither command overwrites an existing directory.
func TestOfflineRestoreKeepsOldClaimsAndRejectsLostOnes(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	data, backupDir := f.path("warifu-data"), f.path("kept")
	f.warifu("backup", backupDir, "--data", data).Want(t, exit.NotFound, "", "no such file")
	server := f.startDev()
	// once prints its output only if the event is new. A duplicate replays the first output.
	once := func(event, output string) clitest.Outcome {
		return f.spawn("once", "--url", server.url, "--api-key-file", f.path(teamKeyFile), "--consumer", "demo", "--event-id", event, "--", "echo", output)
	}
	once("before", "first").Want(t, exit.OK, "first", "")
	f.warifu("backup", backupDir, "--data", data).Want(t, exit.Precondition, "", "in use by another process")
	server.kill()

	f.warifu("backup", backupDir, "--data", data).Want(t, exit.OK, "size", "")
	f.warifu("backup", backupDir, "--data", data).Want(t, exit.Conflict, "", "already exists")
	server = f.startDev()
	once("lost", "second").Want(t, exit.OK, "second", "")
	server.kill()

	restoreArgs := []string{"restore", "from", backupDir, "--data", data, "--reason", "the disk failed"}
	f.warifu(restoreArgs...).Want(t, exit.Failed, "", "not empty")
	f.warifu("restore", "from", f.path("nowhere"), "--data", f.path("new"), "--reason", "r").Want(t, exit.Precondition, "", "invalid backup")
	f.warifu("restore", "from", backupDir, "--data", data).Want(t, exit.Usage, "", "--reason")
	f.warifu("restore", "from", backupDir, "--reason", "r").Want(t, exit.Usage, "", "--data")
	loseStore(t, f, data)
	f.warifu(restoreArgs...).Want(t, exit.OK, "restored into", "")
	restoreDevKeys(t, f, data)
	server = f.startDev()
	once("before", "again").Want(t, exit.OK, "first", "")
	once("lost", "again").Want(t, exit.OnceLater, "", "RESTORED") // not run; retry later
	// The restore mark records that the store lost data. While it is open, unknown events must wait.
	var mark struct {
		State, Reason, Actor, RestoredTo string
	}
	operator := []string{"--url", server.url, "--api-key-file", f.path("warifu-data/dev-platform.key"), "-o", "json"}
	status := f.warifu(append([]string{"restore", "status"}, operator...)...)
	if err := json.Unmarshal([]byte(status.Stdout), &mark); err != nil {
		t.Fatalf("restore status: JSON error %v in %+v", err, status)
	}
	if mark.State != "RESTORE_STATE_OPEN" || mark.Reason != "the disk failed" || mark.Actor != "restore" || mark.RestoredTo == "" {
		t.Errorf("restore status = %+v, want an open mark by restore with the given reason and a time", mark)
	}
	if log := f.warifu(append([]string{"audit", "list"}, operator...)...).Stdout; !strings.Contains(log, "restore.mark") {
		t.Errorf("the audit log lacks restore.mark:\n%s", log)
	}
}

// A restore leaves a mark in the store, which records that data was lost.
func TestRestoreMarkRecordsAClockBehindTheBackup(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	open := func(dir string) *pebble.Store {
		s, err := pebble.Open(pebble.Config{Dir: f.path(dir), Clock: time.Now})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	lost := open("lost")
	_, err := lost.Backup(t.Context(), f.path("kept"), 0)
	if err = errors.Join(err, lost.Close()); err != nil {
		t.Fatal(err)
	}
	for _, behind := range []time.Duration{0, time.Hour} {
		var out strings.Builder
		if code := cli.Run(t.Context(), system.System{
			Args:   []string{"restore", "from", f.path("kept"), "--data", f.path(behind.String()), "--reason", "r"},
			Stdout: &out, Stderr: &out, Now: func() time.Time { return time.Now().Add(-behind) },
		}); code != exit.OK {
			t.Fatalf("restore exited with %d, want success: %s", code, &out)
		}
		s := open(behind.String())
		marks, err := tenant.ReadMarks(t.Context(), s.Registry())
		if err = errors.Join(err, s.Close()); err != nil || marks.Restored().ClockBehind != (behind > 0) {
			t.Errorf("clock %v behind: marks = %+v, error %v; want ClockBehind only if it is behind", behind, marks, err)
		}
	}
}

// devKeys are the key files in the data directory of `warifu dev`. A backup does not have them.
var devKeys = []string{"dev.key", "dev-platform.key"}

// loseStore simulates a lost disk: it deletes the data directory, after moving the dev keys out.
func loseStore(t *testing.T, f *workDir, data string) {
	t.Helper()
	for _, name := range devKeys {
		if err := os.Rename(filepath.Join(data, name), f.path(name)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.RemoveAll(data); err != nil {
		t.Fatal(err)
	}
}

func restoreDevKeys(t *testing.T, f *workDir, data string) {
	t.Helper()
	for _, name := range devKeys {
		if err := os.Rename(f.path(name), filepath.Join(data, name)); err != nil {
			t.Fatal(err)
		}
	}
}

// A running server backs up its store and then loses its disk. After the restore, an event in
// the backup is a duplicate, a later one is not granted as new, and fencing tokens continue
// above all earlier ones.
func TestOnlineBackupUnderLoadRestoresWithHigherFences(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	data, backups := f.path("warifu-data"), f.path("backups")
	server := f.startDev("--backup-dir", backups)
	operator := func(args ...string) clitest.Outcome {
		return f.warifu(append(args, "--url", server.url, "--api-key-file", filepath.Join(data, "dev-platform.key"))...)
	}
	// once prints its output only if the event is new. A duplicate replays the first output.
	once := func(event, output string) clitest.Outcome {
		return f.spawn("once", "--url", server.url, "--api-key-file", f.path(teamKeyFile), "--consumer", "demo", "--event-id", event, "--", "echo", output)
	}
	fence := func(event string) int64 {
		t.Helper()
		var claim struct{ Fence string }
		got := f.warifu("claims", "get", "--url", server.url, "--api-key-file", f.path(teamKeyFile), "-o", "json", "demo", event)
		if err := json.Unmarshal([]byte(got.Stdout), &claim); err != nil {
			t.Fatalf("claims get: JSON error %v in %+v", err, got)
		}
		n, err := strconv.ParseInt(claim.Fence, 10, 64)
		if err != nil {
			t.Fatalf("claims get: invalid fence (%v) in %+v", err, got)
		}
		return n
	}
	f.warifu("dev", "--listen", "127.0.0.1:0", "--data", f.path("other"), "--backup-dir", backups).Want(t, exit.Precondition, "", "in use by another server")
	once("before", "first").Want(t, exit.OK, "first", "")
	working, stop := context.WithCancel(t.Context())
	var worker sync.WaitGroup
	defer worker.Wait()
	defer stop()
	worker.Go(func() { // load during the backup
		for n := 0; n == 0 || working.Err() == nil; n++ {
			done := claimRequest("demo", fmt.Sprint("load-", n), n+1)
			done["record"] = map[string]any{"outcome": "OUTCOME_SUCCEEDED"}
			if got := server.call("Claim", done); got.Decision != "DECISION_GRANTED" {
				t.Errorf("claim during the backup = %+v, want a grant", got)
				return
			}
		}
	})
	// Back up under load and verify the backup. The server keeps 7 backups by default.
	operator("backups", "make").Want(t, exit.Usage, "", "--reason")
	operator("backups", "make", "--reason", "r", "--dry-run").Want(t, exit.OK, "", "nothing was changed")
	operator("backups", "make", "--reason", "before the upgrade").Want(t, exit.OK, "WHOLE", "")
	var all struct {
		Backups []struct{ Name, State, Of string }
		Keep    int
	}
	if err := json.Unmarshal([]byte(operator("backups", "list", "-o", "json").Stdout), &all); err != nil || len(all.Backups) != 1 || all.Keep != 7 {
		t.Fatalf("backups list = %+v, error %v; want 1 backup and a limit of 7", all, err)
	}
	name := all.Backups[0].Name
	backupDir := filepath.Join(backups, name)
	f.warifu("backups", "verify", backupDir).Want(t, exit.OK, "records", "")
	once("lost", "second").Want(t, exit.OK, "second", "")
	stop()
	worker.Wait()
	highest := fence("lost")
	server.kill()

	// Restore. Unknown events must wait until the operator accepts the loss.
	loseStore(t, f, data)
	f.warifu("restore", "from", backupDir, "--data", data, "--reason", "the disk failed").Want(t, exit.OK, "restored into", "")
	restoreDevKeys(t, f, data)
	server = f.startDev("--backup-dir", backups)
	once("before", "again").Want(t, exit.OK, "first", "")
	once("lost", "again").Want(t, exit.OnceLater, "", "RESTORED")
	operator("restore", "accept", "--reason", "compared", "--yes").Want(t, exit.OK, "ACCEPTED", "")
	once("fresh", "third").Want(t, exit.OK, "third", "")
	if got := fence("fresh"); got <= highest {
		t.Errorf("fence after the restore = %d, want more than %d", got, highest)
	}

	operator("backups", "delete", name, "--reason", "r").Want(t, exit.Declined, "", "--yes")
	operator("backups", "delete", name, "--reason", "r", "--yes").Want(t, exit.OK, "", "")
	operator("backups", "delete", name, "--reason", "r", "--yes").Want(t, exit.NotFound, "", "no such backup")
	if _, err := os.Stat(backupDir); !errors.Is(err, os.ErrNotExist) {
		t.Error("the deleted backup's directory still exists")
	}
	f.warifu("backups", "verify", backupDir).Want(t, exit.Precondition, "", "invalid backup")
}
