package subprocess

import (
	"net"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
)

func shell(script string) *exec.Cmd { return Command("/bin/sh", "-c", script) }

func TestStopSendsSIGTERMAndKeepsBothStreams(t *testing.T) {
	t.Parallel()
	cmd := shell(`trap 'echo bye; exit 7' TERM; echo port 81 >&2; read line`)
	_, err := cmd.StdinPipe()
	must(t, err)
	p := MustStart(t, cmd)
	if port := p.MustAwaitOutput(t, `port (\d+)\n`); port != "81" || p.ExitCode() != -1 {
		t.Fatalf("port %q, exit code %d; want 81 and -1 (still running)", port, p.ExitCode())
	}
	p.Stop()
	if p.ExitCode() != 7 || p.Stdout() != "bye\n" || p.Stderr() != "port 81\n" || p.Output() != "port 81\nbye\n" {
		t.Errorf("exit code %d, stdout %q, stderr %q, output %q; want 7, each stream's line, and both lines in order", p.ExitCode(), p.Stdout(), p.Stderr(), p.Output())
	}
}

func TestOutputKeepsALineWholeWhenTheOtherStreamInterruptsIt(t *testing.T) {
	t.Parallel()
	cmd := shell(`printf 'port '; read _; printf 'warning\nunfinished' >&2; read _; printf '81\nprompt'`)
	stdin, err := cmd.StdinPipe()
	must(t, err)
	p := MustStart(t, cmd)
	for _, step := range []struct{ await, want string }{
		{"port ", "port "},
		{"unfinished", "warning\nport \nunfinished"},
	} {
		p.MustAwaitOutput(t, step.await)
		if got := p.Output(); got != step.want {
			t.Errorf("output = %q, want %q", got, step.want)
		}
		_, err = stdin.Write([]byte("\n"))
		must(t, err)
	}
	p.MustAwaitExit(t)
	if got, want := p.Output(), "warning\nport 81\nprompt\nunfinished"; got != want {
		t.Errorf("output = %q, want %q", got, want)
	}
}

func TestOutputWithoutLineBreaksIsBounded(t *testing.T) {
	t.Parallel()
	p := MustStart(t, shell("printf first; head -c "+strconv.Itoa(8*keptBytes)+" /dev/zero; printf last"))
	p.MustAwaitExit(t)
	if got := p.Output(); strings.ReplaceAll(got, "\x00", "") != "first"+gapMarker+"last" || len(got) > 4*keptBytes {
		t.Errorf("kept %d bytes, want the start and the end around a gap marker, within 4 times keptBytes", len(got))
	}
}

func TestAwaitFailsWithStatusAndOutputWhenProcessExits(t *testing.T) {
	t.Parallel()
	p := MustStart(t, shell("echo no such port >&2; exit 3"))
	err := p.Await(t.Context(), "to be ready", func() bool { return false })
	if err == nil || !strings.Contains(err.Error(), "no such port") || !strings.Contains(err.Error(), "exit status 3") {
		t.Errorf("error = %v, want the process's output and exit status", err)
	}
	p.MustAwaitOutput(t, "no such port") // output from before the exit still counts
}

func TestLongOutputKeepsBeginningAndEnd(t *testing.T) {
	t.Parallel()
	var b buffer
	for _, text := range []string{"first", strings.Repeat(".", 4*keptBytes), "last"} {
		if n, err := b.Write([]byte(text)); n != len(text) || err != nil {
			t.Fatalf("Write = %d, %v; want the full length and no error", n, err)
		}
	}
	if got := strings.ReplaceAll(b.String(), ".", ""); got != "first"+gapMarker+"last" || len(b.String()) > 3*keptBytes {
		t.Errorf("kept %d bytes: %q; want the start and the end around a gap marker, within 3 times keptBytes", len(b.String()), got)
	}
}

func TestEnvironDropsInheritedWarifuVariables(t *testing.T) {
	t.Setenv("WARIFU_STORE", "inherited")
	t.Setenv("OTHER", "inherited")
	env := Environ("WARIFU_URL=extra")
	if slices.Contains(env, "WARIFU_STORE=inherited") || !slices.Contains(env, "OTHER=inherited") || !slices.Contains(env, "WARIFU_URL=extra") {
		t.Error("want OTHER and WARIFU_URL, but not WARIFU_STORE")
	}
}

func TestFreePortIsReservedButAcceptsListener(t *testing.T) {
	t.Parallel()
	port := MustFreePort(t)
	number, err := strconv.Atoi(port)
	must(t, err)
	if reserve(number) == nil {
		t.Errorf("port %s was reserved twice", port)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:"+port)
	must(t, err)
	MustStart(t, Command("sleep", "600")).MustAwaitTCP(t, listener.Addr().String())
	must(t, listener.Close())
}
