package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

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
	f.inside("backup", kept, "--data", data).want(t, exitNotFound, "", "no such file")
	p := f.dev()
	once := func(event, says string) outcome {
		return f.warifu("once", "--url", p.url, "--api-key-file", "warifu-data/dev.key", "--consumer", "demo", "--event-id", event, "--", "echo", says)
	}
	once("before", "first").want(t, exitOK, "first", "")
	f.inside("backup", kept, "--data", data).want(t, exitPrecondition, "", "in use by another process")
	p.kill()

	f.inside("backup", kept, "--data", data).want(t, exitOK, "bytes", "")
	f.inside("backup", kept, "--data", data).want(t, exitConflict, "", "there already")
	p = f.dev()
	once("lost", "second").want(t, exitOK, "second", "")
	p.kill()

	from := []string{"restore", "from", kept, "--data", data, "--reason", "the disk failed"}
	f.inside(from...).want(t, exitFailed, "", "not empty")
	f.inside("restore", "from", f.path("nowhere"), "--data", f.path("new"), "--reason", "r").want(t, exitPrecondition, "", "not a whole backup")
	f.inside("restore", "from", kept, "--data", data).want(t, exitUsage, "", "--reason")
	f.inside("restore", "from", kept, "--reason", "r").want(t, exitUsage, "", "--data")
	lose(t, f, data)
	f.inside(from...).want(t, exitOK, "restored into", "")
	giveKeys(t, f, data)
	p = f.dev()
	once("before", "again").want(t, exitOK, "first", "")
	once("lost", "again").want(t, exitOnceLater, "", "RESTORED")
	var marked struct {
		State, Reason, Actor, RestoredTo string
	}
	operator := []string{"--url", p.url, "--api-key-file", f.path("warifu-data/dev-platform.key"), "-o", "json"}
	status := f.inside(append([]string{"restore", "status"}, operator...)...)
	if err := json.Unmarshal([]byte(status.stdout), &marked); err != nil {
		t.Fatalf("%v: %+v", err, status)
	}
	if marked.State != "RESTORE_STATE_OPEN" || marked.Reason != "the disk failed" || marked.Actor != restoreActor || marked.RestoredTo == "" {
		t.Errorf("%+v", marked)
	}
	if log := f.inside(append([]string{"audit", "list"}, operator...)...).stdout; !strings.Contains(log, "restore.mark") {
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
		if code := run(t.Context(), system{
			args:   []string{"restore", "from", f.path("kept"), "--data", f.path(behind.String()), "--reason", "r"},
			stdout: &out, stderr: &out, now: func() time.Time { return time.Now().Add(-behind) },
		}); code != exitOK {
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
var devKeys = []string{devKeyFile, devOperatorFile}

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
	operator := func(args ...string) outcome {
		return f.inside(append(args, "--url", p.url, "--api-key-file", filepath.Join(data, devOperatorFile))...)
	}
	once := func(event, says string) outcome {
		return f.warifu("once", "--url", p.url, "--api-key-file", "warifu-data/dev.key", "--consumer", "demo", "--event-id", event, "--", "echo", says)
	}
	fence := func(event string) int64 {
		t.Helper()
		var claim struct{ Fence string }
		got := f.warifu("claims", "get", "--url", p.url, "--api-key-file", "warifu-data/dev.key", "-o", "json", "demo", event)
		if err := json.Unmarshal([]byte(got.stdout), &claim); err != nil {
			t.Fatalf("%v: %+v", err, got)
		}
		n, err := strconv.ParseInt(claim.Fence, 10, 64)
		if err != nil {
			t.Fatalf("%v: %+v", err, got)
		}
		return n
	}
	f.warifu("dev", "--listen", "127.0.0.1:0", "--data", "other", "--backup-dir", backups).want(t, exitPrecondition, "", "used by another server")
	once("before", "first").want(t, exitOK, "first", "")
	stop, ended := make(chan struct{}), make(chan int)
	go func() { // others work meanwhile
		n := 0
		for ; ; n++ {
			select {
			case <-stop:
				ended <- n
				return
			default:
				once(fmt.Sprint("load-", n), "x").want(t, exitOK, "x", "")
			}
		}
	}()
	operator("backups", "make").want(t, exitUsage, "", "--reason")
	operator("backups", "make", "--reason", "r", "--dry-run").want(t, exitOK, "", "nothing was changed")
	operator("backups", "make", "--reason", "before the upgrade").want(t, exitOK, "WHOLE", "")
	var all struct {
		Backups []struct{ Name, State, Of string }
		Keep    int
	}
	if err := json.Unmarshal([]byte(operator("backups", "list", "-o", "json").stdout), &all); err != nil || len(all.Backups) != 1 || all.Keep != 7 {
		t.Fatal(all, err)
	}
	name := all.Backups[0].Name
	kept := filepath.Join(backups, name)
	f.inside("backups", "verify", kept).want(t, exitOK, "records", "")
	once("lost", "second").want(t, exitOK, "second", "")
	close(stop)
	if n := <-ended; n == 0 {
		t.Error("nobody worked meanwhile")
	}
	highest := fence("lost")
	p.kill()

	lose(t, f, data)
	f.inside("restore", "from", kept, "--data", data, "--reason", "the disk failed").want(t, exitOK, "restored into", "")
	giveKeys(t, f, data)
	p = f.dev("--backup-dir", backups)
	once("before", "again").want(t, exitOK, "first", "")
	once("lost", "again").want(t, exitOnceLater, "", "RESTORED")
	operator("restore", "accept", "--reason", "compared", "--yes").want(t, exitOK, "ACCEPTED", "")
	once("fresh", "third").want(t, exitOK, "third", "")
	if got := fence("fresh"); got <= highest {
		t.Errorf("fence %d after %d", got, highest)
	}

	operator("backups", "delete", name, "--reason", "r").want(t, exitDeclined, "", "--yes")
	operator("backups", "delete", name, "--reason", "r", "--yes").want(t, exitOK, "", "")
	operator("backups", "delete", name, "--reason", "r", "--yes").want(t, exitNotFound, "", "no such backup")
	if _, err := os.Stat(kept); !errors.Is(err, os.ErrNotExist) {
		t.Error("it is there still")
	}
	f.inside("backups", "verify", kept).want(t, exitPrecondition, "", "not a whole backup")
}
