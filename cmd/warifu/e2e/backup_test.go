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

// TestBackupAndRestore: a store is backed up, lost, and restored: what was acknowledged
// before is a duplicate, what was made before and is not in it is not granted as new, and
// nobody else's folder is written over.
func TestBackupAndRestore(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	data, kept := f.path("warifu-data"), f.path("kept")
	f.warifu("backup", kept, "--data", data).Want(t, exit.NotFound, "", "no such file")
	p := f.dev()
	once := func(event, says string) clitest.Outcome {
		return f.spawn("once", "--url", p.url, "--api-key-file", f.path(teamKeyFile), "--consumer", "demo", "--event-id", event, "--", "echo", says)
	}
	once("before", "first").Want(t, exit.OK, "first", "")
	f.warifu("backup", kept, "--data", data).Want(t, exit.Precondition, "", "in use by another process")
	p.kill()

	f.warifu("backup", kept, "--data", data).Want(t, exit.OK, "size", "")
	f.warifu("backup", kept, "--data", data).Want(t, exit.Conflict, "", "already exists")
	p = f.dev()
	once("lost", "second").Want(t, exit.OK, "second", "")
	p.kill()

	from := []string{"restore", "from", kept, "--data", data, "--reason", "the disk failed"}
	f.warifu(from...).Want(t, exit.Failed, "", "not empty")
	f.warifu("restore", "from", f.path("nowhere"), "--data", f.path("new"), "--reason", "r").Want(t, exit.Precondition, "", "invalid backup")
	f.warifu("restore", "from", kept, "--data", data).Want(t, exit.Usage, "", "--reason")
	f.warifu("restore", "from", kept, "--reason", "r").Want(t, exit.Usage, "", "--data")
	lose(t, f, data)
	f.warifu(from...).Want(t, exit.OK, "restored into", "")
	giveKeys(t, f, data)
	p = f.dev()
	once("before", "again").Want(t, exit.OK, "first", "")
	once("lost", "again").Want(t, exit.OnceLater, "", "RESTORED")
	var marked struct {
		State, Reason, Actor, RestoredTo string
	}
	operator := []string{"--url", p.url, "--api-key-file", f.path("warifu-data/dev-platform.key"), "-o", "json"}
	status := f.warifu(append([]string{"restore", "status"}, operator...)...)
	if err := json.Unmarshal([]byte(status.Stdout), &marked); err != nil {
		t.Fatalf("%v: %+v", err, status)
	}
	if marked.State != "RESTORE_STATE_OPEN" || marked.Reason != "the disk failed" || marked.Actor != "restore" || marked.RestoredTo == "" {
		t.Errorf("%+v", marked)
	}
	if log := f.warifu(append([]string{"audit", "list"}, operator...)...).Stdout; !strings.Contains(log, "restore.mark") {
		t.Error(log)
	}
}

func TestRestoreMarksClockBehindBackup(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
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
			t.Fatal(out.String())
		}
		s := open(behind.String())
		marks, err := tenant.ReadMarks(t.Context(), s.Registry())
		if err = errors.Join(err, s.Close()); err != nil || marks.Restored().ClockBehind != (behind > 0) {
			t.Errorf("%v behind: %+v, %v", behind, marks, err)
		}
	}
}

// devKeys lie beside the store of a server of `warifu dev`, and are not in a backup.
var devKeys = []string{"dev.key", "dev-platform.key"}

// lose loses the disk with a store, but for its keys, which somebody has.
func lose(t *testing.T, f *folder, data string) {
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

func giveKeys(t *testing.T, f *folder, data string) {
	t.Helper()
	for _, name := range devKeys {
		if err := os.Rename(f.path(name), filepath.Join(data, name)); err != nil {
			t.Fatal(err)
		}
	}
}

// TestOnlineBackup: a server that works makes a backup of its store when asked; its disk
// is lost, and what the backup has is answered as ever, what it does not have is not
// granted as new, and fences go on above all that were given out.
func TestOnlineBackup(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	data, backups := f.path("warifu-data"), f.path("backups")
	p := f.dev("--backup-dir", backups)
	operator := func(args ...string) clitest.Outcome {
		return f.warifu(append(args, "--url", p.url, "--api-key-file", filepath.Join(data, "dev-platform.key"))...)
	}
	once := func(event, says string) clitest.Outcome {
		return f.spawn("once", "--url", p.url, "--api-key-file", f.path(teamKeyFile), "--consumer", "demo", "--event-id", event, "--", "echo", says)
	}
	fence := func(event string) int64 {
		t.Helper()
		var claim struct{ Fence string }
		got := f.warifu("claims", "get", "--url", p.url, "--api-key-file", f.path(teamKeyFile), "-o", "json", "demo", event)
		if err := json.Unmarshal([]byte(got.Stdout), &claim); err != nil {
			t.Fatalf("%v: %+v", err, got)
		}
		n, err := strconv.ParseInt(claim.Fence, 10, 64)
		if err != nil {
			t.Fatalf("%v: %+v", err, got)
		}
		return n
	}
	f.warifu("dev", "--listen", "127.0.0.1:0", "--data", f.path("other"), "--backup-dir", backups).Want(t, exit.Precondition, "", "in use by another server")
	once("before", "first").Want(t, exit.OK, "first", "")
	working, stop := context.WithCancel(t.Context())
	var worker sync.WaitGroup
	defer worker.Wait()
	defer stop()
	worker.Go(func() { // others work meanwhile
		for n := 0; n == 0 || working.Err() == nil; n++ {
			done := claimOf("demo", fmt.Sprint("load-", n), n+1)
			done["record"] = map[string]any{"outcome": "OUTCOME_SUCCEEDED"}
			if got := p.call("Claim", done); got.Decision != "DECISION_GRANTED" {
				t.Errorf("a claim during the backup: %+v", got)
				return
			}
		}
	})
	operator("backups", "make").Want(t, exit.Usage, "", "--reason")
	operator("backups", "make", "--reason", "r", "--dry-run").Want(t, exit.OK, "", "nothing was changed")
	operator("backups", "make", "--reason", "before the upgrade").Want(t, exit.OK, "WHOLE", "")
	var all struct {
		Backups []struct{ Name, State, Of string }
		Keep    int
	}
	if err := json.Unmarshal([]byte(operator("backups", "list", "-o", "json").Stdout), &all); err != nil || len(all.Backups) != 1 || all.Keep != 7 {
		t.Fatal(all, err)
	}
	name := all.Backups[0].Name
	kept := filepath.Join(backups, name)
	f.warifu("backups", "verify", kept).Want(t, exit.OK, "records", "")
	once("lost", "second").Want(t, exit.OK, "second", "")
	stop()
	worker.Wait()
	highest := fence("lost")
	p.kill()

	lose(t, f, data)
	f.warifu("restore", "from", kept, "--data", data, "--reason", "the disk failed").Want(t, exit.OK, "restored into", "")
	giveKeys(t, f, data)
	p = f.dev("--backup-dir", backups)
	once("before", "again").Want(t, exit.OK, "first", "")
	once("lost", "again").Want(t, exit.OnceLater, "", "RESTORED")
	operator("restore", "accept", "--reason", "compared", "--yes").Want(t, exit.OK, "ACCEPTED", "")
	once("fresh", "third").Want(t, exit.OK, "third", "")
	if got := fence("fresh"); got <= highest {
		t.Errorf("fence %d after %d", got, highest)
	}

	operator("backups", "delete", name, "--reason", "r").Want(t, exit.Declined, "", "--yes")
	operator("backups", "delete", name, "--reason", "r", "--yes").Want(t, exit.OK, "", "")
	operator("backups", "delete", name, "--reason", "r", "--yes").Want(t, exit.NotFound, "", "no such backup")
	if _, err := os.Stat(kept); !errors.Is(err, os.ErrNotExist) {
		t.Error("it is there still")
	}
	f.warifu("backups", "verify", kept).Want(t, exit.Precondition, "", "invalid backup")
}
