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

// `warifu once` claims an event, runs a command, and stores its exit code as the outcome. Exit code 75
// (retry) and death by a signal are not outcomes. f.once and f.startOnce run a shell script that way.

// livenessPipe is the reading end of the FIFO ./alive. A command's processes hold it open as file
// descriptor 3, so it shows whether any of them is still running.
type livenessPipe struct {
	t    *testing.T
	file *os.File
}

func (f *workDir) newLivenessPipe() *livenessPipe {
	f.t.Helper()
	if err := syscall.Mkfifo(f.path("alive"), 0o600); err != nil {
		f.t.Fatal(err)
	}
	file, err := os.OpenFile(f.path("alive"), os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { _ = file.Close() })
	return &livenessPipe{f.t, file}
}

// awaitClosed returns when no process holds the pipe.
func (p *livenessPipe) awaitClosed() {
	p.t.Helper()
	if err := p.file.SetReadDeadline(time.Now().Add(clitest.Timeout)); err != nil {
		p.t.Fatal(err)
	}
	if _, err := io.ReadAll(p.file); err != nil {
		p.t.Fatalf("a process of the command is still running: %v", err)
	}
}

// isHeld reports whether a process holds the pipe now.
func (p *livenessPipe) isHeld() (held bool) {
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

// holdPipeScript opens ./alive, prints "up" and sleeps.
const holdPipeScript = "exec 3> alive; echo up; exec sleep 1000"

// No descendant may keep working on the event, in whichever process group or session it runs.
func TestSIGTERMStopsEveryDescendantBeforeOnceExits(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs setsid and timeout, and waits 10 s for SIGKILL")
	}
	t.Parallel()
	for name, script := range map[string]string{
		"Child":                     "sh -c '" + holdPipeScript + "'; echo next step",
		"OtherProcessGroup":         "timeout 1000 sh -c '" + holdPipeScript + "'; exit 1",
		"OtherSession":              "setsid -w sh -c '" + holdPipeScript + "'; exit 1",
		"Orphan":                    "(sh -c '" + holdPipeScript + "' &); exec sleep 1000",
		"StartedByTheSignalHandler": "exec 3> alive; trap 'sleep 1000 & exit 7' TERM; echo up; while :; do read line; done",
		"IgnoresSIGTERM":            "sh -c 'trap \"\" TERM; " + holdPipeScript + "'; exit 1", // killed after 10 s
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, _ := newTenantWorkDir(t)
			alive := f.newLivenessPipe()
			p := f.startOnce(nil, script)
			p.awaitText(p.Stdout, "up")
			p.MustSignal(t, syscall.SIGTERM)
			if code := p.wait(); code != exit.Signalled+int(syscall.SIGTERM) {
				t.Errorf("exit code %d, want that of SIGTERM: %s", code, p.Stderr())
			}
			if alive.isHeld() {
				t.Error("a descendant is still running after warifu once exited")
			}
			if stdout := p.Stdout(); stdout != "up\n" {
				t.Errorf("stdout = %q, want nothing after the first line", stdout)
			}
			f.warifu("claims", "get", "c", "e").Want(t, 0, "IN_PROGRESS", "")
		})
	}
}

// A command that has an outcome may leave processes running. Without an outcome, another attempt
// may be granted the event, so `warifu once` stops them.
func TestOnceKeepsBackgroundProcessesOnlyAfterAnOutcome(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		lastCommand  string
		code         int
		wantSurvivor bool
	}{
		"Success":                   {"exit 0", 0, true},
		"Failure":                   {"exit 3", 3, true},
		"AsksForRetry":              {"exit 75", 75, false},
		"Killed":                    {"kill -9 $$", 137, false},
		"ExitsWithTheCodeOfSIGKILL": {"exit 137", 137, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, _ := newTenantWorkDir(t)
			alive := f.newLivenessPipe()
			got := f.once("e", nil, "exec 3> alive; sleep 1000 > /dev/null 2>&1 & echo $!; "+c.lastCommand)
			t.Cleanup(func() {
				if pid, err := strconv.Atoi(strings.TrimSpace(got.Stdout)); err == nil && alive.isHeld() {
					_ = syscall.Kill(pid, syscall.SIGKILL)
					alive.awaitClosed()
				}
			})
			if got.Code != c.code || alive.isHeld() != c.wantSurvivor {
				t.Errorf("result %+v, background process running = %v; want code %d and %v", got, alive.isHeld(), c.code, c.wantSurvivor)
			}
		})
	}
}

func TestOnceStopsABackgroundProcessThatHoldsTheOutput(t *testing.T) {
	t.Parallel()
	for _, code := range []int{75, 137} {
		f, _ := newTenantWorkDir(t)
		// Each run adds a line to ./ran. If the background process survived, it would add a second.
		f.once("e", nil, "(sleep 8; echo ran >> ran) & exit "+strconv.Itoa(code)).Want(t, code, "", "")
		f.wantRuns(1)
	}
}

func TestOnceKeepsTheShutdownOutputOfASignaledDescendant(t *testing.T) {
	t.Parallel()
	f, _ := newTenantWorkDir(t)
	p := f.startOnce(nil, `sh -c 'trap "sleep 2; echo cleaned up; exit" TERM; echo up; while :; do sleep 0.1; done'; exit 1`)
	p.awaitText(p.Stdout, "up")
	p.MustSignal(t, syscall.SIGTERM)
	if code := p.wait(); code != exit.Signalled+int(syscall.SIGTERM) || p.Stdout() != "up\ncleaned up\n" {
		t.Errorf("exit code %d, output %q; want the code of SIGTERM and the cleanup message: %s", code, p.Stdout(), p.Stderr())
	}
}

func TestOnceKeepsIgnoringSIGHUPUnderNohup(t *testing.T) {
	t.Parallel()
	f, _ := newTenantWorkDir(t)
	f.sh(`nohup ./warifu once --consumer c --event-id e -- sh -c 'kill -HUP $PPID $$; sleep 0.3; echo ran > ran'`).Want(t, 0, "", "")
	f.wantRuns(1)
}

// kill -0 succeeds for a zombie, so the loop ends only when `warifu once` has reaped the orphan.
func TestOnceReapsOrphansWhileTheCommandRuns(t *testing.T) {
	t.Parallel()
	f, _ := newTenantWorkDir(t)
	f.once("e", nil, `mkfifo go; orphan=$(sh -c '(exec > /dev/null; read line < go) & echo $!'); echo > go; while kill -0 $orphan; do :; done; echo buried`).
		Want(t, 0, "buried\n", "No such process")
}

func TestKillingOnceKillsTheCommandAndAllowsATakeover(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: waits for leases to expire")
	}
	t.Parallel()
	f, _ := newTenantWorkDir(t)
	alive := f.newLivenessPipe()
	p := f.startOnce([]string{"--lease", "4s"}, holdPipeScript)
	p.awaitText(p.Stdout, "up")
	p.kill()
	alive.awaitClosed()
	// The next run waits for the lease to expire, and is attempt 2.
	f.once("e", []string{"--wait", "30s"}, "echo $WARIFU_ATTEMPT").Want(t, 0, "2\n", "")
}

// The command and its children must stop before another attempt can be granted.
func TestOnceStopsTheCommandWhenItCannotExtendTheLease(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: waits for leases to expire")
	}
	t.Parallel()
	f, server := newDevWorkDir(t)
	alive := f.newLivenessPipe()
	const step = `trap "echo TERM > signal; exit 1" TERM; exec 3> alive; sleep 1000 & echo up; wait`
	p := f.startOnce([]string{"--lease", "4s"}, "sh -c '"+step+"'; echo next step")
	p.awaitText(p.Stdout, "up")
	server.kill()
	if code := p.wait(); code != exit.OnceUnrecorded {
		t.Fatalf("exit code %d, want %d: %s", code, exit.OnceUnrecorded, p.Stderr())
	}
	if f.read("signal") != "TERM\n" {
		t.Error("the child did not receive SIGTERM")
	}
	if stderr := p.Stderr(); !strings.Contains(stderr, "lease lost") {
		t.Errorf("stderr = %q, want it to report the lost lease", stderr)
	}
	if alive.isHeld() || p.Stdout() != "up\n" {
		t.Errorf("the child is still running or the command continued; stdout = %q", p.Stdout())
	}
}

func TestOnceReportsAFullDiskAndReplaysTheOutput(t *testing.T) {
	t.Parallel()
	f, _ := newTenantWorkDir(t)
	f.sh(`./warifu once --consumer c --event-id e -- echo effect > /dev/full`).Want(t, exit.OnceUnrecorded, "", "no space left")
	f.once("e", nil, "echo again").Want(t, 0, "effect", "")
}
