package e2e

import (
	"errors"
	"io"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// pulse is the reading end of a pipe that the processes of a command hold by
// their file descriptor 3, having opened ./alive.
type pulse struct {
	t    *testing.T
	file *os.File
}

func (f *folder) pulse() *pulse {
	f.t.Helper()
	if err := syscall.Mkfifo(f.path("alive"), 0o600); err != nil {
		f.t.Fatal(err)
	}
	file, err := os.OpenFile(f.path("alive"), os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { _ = file.Close() })
	return &pulse{f.t, file}
}

// awaitEnd returns when nobody holds the pipe.
func (p *pulse) awaitEnd() {
	p.t.Helper()
	if err := p.file.SetReadDeadline(time.Now().Add(clitest.Timeout)); err != nil {
		p.t.Fatal(err)
	}
	if _, err := io.ReadAll(p.file); err != nil {
		p.t.Fatalf("the command goes on: %v", err)
	}
}

// beats reports whether somebody holds the pipe now.
func (p *pulse) beats() (held bool) {
	p.t.Helper()
	raw, err := p.file.SyscallConn()
	if err != nil {
		p.t.Fatal(err)
	}
	var readErr error
	err = raw.Read(func(fd uintptr) bool {
		_, readErr = syscall.Read(int(fd), make([]byte, 1))
		return true
	})
	if err != nil || (readErr != nil && !errors.Is(readErr, syscall.EAGAIN)) {
		p.t.Fatal(err, readErr)
	}
	return readErr != nil
}

// lives holds ./alive and says so.
const lives = "exec 3> alive; echo up; exec sleep 1000"

// TestOnceStopsAll: when once has ended by a signal, nobody is at the event any
// more, wherever the command has put them.
func TestOnceStopsAll(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs setsid and timeout, and waits 10 s for SIGKILL")
	}
	t.Parallel()
	for name, script := range map[string]string{
		"Step":         "sh -c '" + lives + "'; echo next step",
		"Group":        "timeout 1000 sh -c '" + lives + "'; exit 1",
		"Session":      "setsid -w sh -c '" + lives + "'; exit 1",
		"Orphan":       "(sh -c '" + lives + "' &); exec sleep 1000",
		"BegunTooLate": "exec 3> alive; trap 'sleep 1000 & exit 7' TERM; echo up; while :; do read line; done",
		"IgnoresIt":    "sh -c 'trap \"\" TERM; " + lives + "'; exit 1", // killed after 10 s
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, _ := tenantFolder(t)
			alive := f.pulse()
			p := f.startOnce(nil, script)
			p.awaitText(p.Stdout, "up")
			p.MustSignal(t, syscall.SIGTERM)
			if code := p.wait(); code != exit.Signalled+int(syscall.SIGTERM) {
				t.Errorf("exit code %d: %s", code, p.Stderr())
			}
			if alive.beats() {
				t.Error("once has ended, and what the command started has not")
			}
			if said := p.Stdout(); said != "up\n" {
				t.Errorf("it went on and said %q", said)
			}
			f.warifu("claims", "get", "c", "e").Want(t, 0, "IN_PROGRESS", "")
		})
	}
}

// TestOnceLeaves: what a command with an answer leaves running is its business;
// without an answer others may be granted the event, so it is ended.
func TestOnceLeaves(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		end    string
		code   int
		leaves bool
	}{
		"Success":       {"exit 0", 0, true},
		"Failure":       {"exit 3", 3, true},
		"AsksForRetry":  {"exit 75", 75, false},
		"Killed":        {"kill -9 $$", 137, false},
		"SaysItsKilled": {"exit 137", 137, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, _ := tenantFolder(t)
			alive := f.pulse()
			got := f.once("e", nil, "exec 3> alive; sleep 1000 > /dev/null 2>&1 & echo $!; "+c.end)
			t.Cleanup(func() {
				if pid, err := strconv.Atoi(strings.TrimSpace(got.Stdout)); err == nil && alive.beats() {
					_ = syscall.Kill(pid, syscall.SIGKILL)
					alive.awaitEnd()
				}
			})
			if got.Code != c.code || alive.beats() != c.leaves {
				t.Errorf("%+v; is somebody left: %v, want %v", got, alive.beats(), c.leaves)
			}
		})
	}
}

func TestOnceStopsABackgroundProcessThatHoldsTheOutput(t *testing.T) {
	t.Parallel()
	for _, code := range []int{75, 137} {
		f, _ := tenantFolder(t)
		f.once("e", nil, "(sleep 8; echo ran >> ran) & exit "+strconv.Itoa(code)).Want(t, code, "", "")
		f.wantRuns(1)
	}
}

func TestOnceKeepsTheShutdownOutputOfASignaledDescendant(t *testing.T) {
	t.Parallel()
	f, _ := tenantFolder(t)
	p := f.startOnce(nil, `sh -c 'trap "sleep 2; echo cleaned up; exit" TERM; echo up; while :; do sleep 0.1; done'; exit 1`)
	p.awaitText(p.Stdout, "up")
	p.MustSignal(t, syscall.SIGTERM)
	if code := p.wait(); code != exit.Signalled+int(syscall.SIGTERM) || p.Stdout() != "up\ncleaned up\n" {
		t.Errorf("exit code %d, output %q: %s", code, p.Stdout(), p.Stderr())
	}
}

func TestOnceKeepsIgnoringSIGHUPUnderNohup(t *testing.T) {
	t.Parallel()
	f, _ := tenantFolder(t)
	f.sh(`nohup ./warifu once --consumer c --event-id e -- sh -c 'kill -HUP $PPID $$; sleep 0.3; echo ran > ran'`).Want(t, 0, "", "")
	f.wantRuns(1)
}

// TestOnceBuriesOrphans: they are adopted by once, and do not stay as zombies
// while the command runs. kill finds zombies, too.
func TestOnceBuriesOrphans(t *testing.T) {
	t.Parallel()
	f, _ := tenantFolder(t)
	f.once("e", nil, `mkfifo go; orphan=$(sh -c '(exec > /dev/null; read line < go) & echo $!'); echo > go; while kill -0 $orphan; do :; done; echo buried`).
		Want(t, 0, "buried\n", "No such process")
}

// TestOnceKilled: the command does not outlive the one who keeps its lease, and
// when the lease is over another attempt takes over.
func TestOnceKilled(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: waits for leases to expire")
	}
	t.Parallel()
	f, _ := tenantFolder(t)
	alive := f.pulse()
	p := f.startOnce([]string{"--lease", "4s"}, lives)
	p.awaitText(p.Stdout, "up")
	p.kill()
	alive.awaitEnd()
	f.once("e", []string{"--wait", "30s"}, "echo $WARIFU_ATTEMPT").Want(t, 0, "2\n", "")
}

// TestOnceLosesItsLease: when nobody can be asked to extend it, the command and
// its steps are ended before somebody else may begin.
func TestOnceLosesItsLease(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: waits for leases to expire")
	}
	t.Parallel()
	f, server := onceFolder(t)
	alive := f.pulse()
	const step = `trap "echo TERM > signal; exit 1" TERM; exec 3> alive; sleep 1000 & echo up; wait`
	p := f.startOnce([]string{"--lease", "4s"}, "sh -c '"+step+"'; echo next step")
	p.awaitText(p.Stdout, "up")
	server.kill()
	if code := p.wait(); code != exit.OnceUnrecorded {
		t.Fatalf("exit code %d, want %d: %s", code, exit.OnceUnrecorded, p.Stderr())
	}
	if f.read("signal") != "TERM\n" {
		t.Error("the step was not stopped by SIGTERM")
	}
	if said := p.Stderr(); !strings.Contains(said, "lease lost") {
		t.Errorf("it said %q", said)
	}
	if alive.beats() || p.Stdout() != "up\n" {
		t.Errorf("its step goes on; it said %q", p.Stdout())
	}
}

func TestOnceReportsAFullDiskAndReplaysTheOutput(t *testing.T) {
	t.Parallel()
	f, _ := tenantFolder(t)
	f.sh(`./warifu once --consumer c --event-id e -- echo effect > /dev/full`).Want(t, exit.OnceUnrecorded, "", "no space left")
	f.once("e", nil, "echo again").Want(t, 0, "effect", "")
}
