package main

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"time"
)

// inside runs a command in this process, which is many times as fast as one of its own:
// paths have to be absolute.
func (f *folder) inside(args ...string) outcome {
	var stdout, stderr bytes.Buffer
	code := run(f.t.Context(), system{
		args: args, environ: f.env, stdin: strings.NewReader(""), stdout: &stdout, stderr: &stderr, now: time.Now,
	})
	return outcome{stdout.String(), stderr.String(), code}
}

// decode reads what a command has printed as JSON.
func (o outcome) decode(t *testing.T, into any) {
	t.Helper()
	o.want(t, exitOK, "", "")
	if err := json.Unmarshal([]byte(o.stdout), into); err != nil {
		t.Fatalf("%q: %v", o.stdout, err)
	}
}

// TestSweepLife: with the shortest window and grace, records go by themselves, unless
// sweeps are paused, over a restart too; and from the command line all of it is seen
// and done.
func TestSweepLife(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	flags := []string{"--sweep-grace", "1s", "--sweep-period", "1s"}
	server := f.dev(flags...)
	operator, team := f.path("warifu-data/dev-platform.key"), f.path("warifu-data/dev.key")
	sweep := func(args ...string) outcome {
		return f.inside(append([]string{"sweep", "--url", server.url, "--api-key-file", operator, "-o", "json"}, args...)...)
	}
	f.inside("consumers", "put", "demo", "--redelivery-window", "1s", "--retention", "1s", "--lease-default", "1s", "--reason", "r",
		"--url", server.url, "--api-key-file", team).want(t, exitOK, "", "")
	sweep("pause", "--reason", "to look").want(t, exitOK, "to look", "")
	sweep("run").want(t, exitPrecondition, "", "resume them first")
	for n := range 3 {
		if got := server.call("Claim", claimOf("demo", attempt(n), n+1)); got.Decision != "DECISION_GRANTED" {
			t.Fatalf("%+v", got)
		}
	}
	server.kill()
	server = f.dev(flags...)
	var seen struct {
		Due string `json:"due"`
	}
	for until := time.Now().Add(20 * time.Second); seen.Due != "3"; { // real time has to pass: a second of lease, window and grace each
		if time.Now().After(until) {
			t.Fatalf("%+v", seen)
		}
		sweep("preview").decode(t, &seen)
	}
	sweep("resume", "--reason", "seen", "--dry-run").want(t, exitOK, "to look", "nothing was changed")
	sweep("resume", "--reason", "seen").want(t, exitOK, "", "")
	var done sweepSum
	for until := time.Now().Add(20 * time.Second); ; { // or the server's own sweep was faster
		sweep("run").decode(t, &done)
		var left []any
		f.inside("claims", "list", "--url", server.url, "--api-key-file", team, "-o", "json").decode(t, &left)
		if len(left) == 0 {
			break
		}
		if time.Now().After(until) {
			t.Fatalf("%+v is left of %+v", left, done)
		}
	}
	sweep("status").want(t, exitOK, "SWEEP_STATE_", "")
	sweep("resume", "--reason", "again").want(t, exitOK, "", "sweeps are not paused")
	f.inside("sweep", "status", "--url", server.url, "--api-key-file", team).want(t, exitDenied, "", "")
}

// TestApplyRetentionCommand: it counts, asks where less is kept, and shows its job.
func TestApplyRetentionCommand(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	server := f.dev()
	run := func(args ...string) outcome {
		return f.inside(append([]string{"consumers", "--url", server.url, "--api-key-file", f.path("warifu-data/dev.key")}, args...)...)
	}
	put := func(window string) {
		run("put", "demo", "--redelivery-window", window, "--reason", "r", "--yes").want(t, exitOK, "", "")
	}
	put("1d")
	for n := range 2 {
		server.call("Claim", claimOf("demo", attempt(n), n+1))
	}
	put("1h")
	run("apply-retention", "demo", "--dry-run").want(t, exitOK, "kept less long  2", "nothing was changed")
	run("apply-retention", "demo", "--reason", "r").want(t, exitDeclined, "", "2 less long")
	run("apply-retention", "demo", "--status").want(t, exitNotFound, "", "")
	run("apply-retention", "demo", "--reason", "r", "--expected-version", "1", "--yes").want(t, exitConflict, "", "")
	run("apply-retention", "demo", "--reason", "r", "--yes").want(t, exitOK, "PENDING", "")
	run("apply-retention", "demo", "--reason", "r", "--yes").want(t, exitPrecondition, "", "is at it already")
	run("apply-retention", "demo", "--pause", "--reason", "r").want(t, exitOK, "PENDING, paused", "")
	run("apply-retention", "demo", "--cancel", "--reason", "r", "-o", "yaml").want(t, exitOK, "JOB_STATE_CANCELLED", "")
	run("apply-retention", "demo", "--resume", "--reason", "r").want(t, exitPrecondition, "", "has ended")
	put("2d")
	run("apply-retention", "demo", "--dry-run", "-o", "json").want(t, exitOK, `"longer": "2"`, "nothing was changed")
}

func TestSweepSettings(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		args []string
		ok   bool
	}{
		{[]string{"--sweep-grace", "1s"}, true}, {[]string{"--sweep-grace", "999ms"}, false}, {[]string{"--sweep-grace", "31d"}, false},
		{[]string{"--sweep-period", "1s"}, true}, {[]string{"--sweep-period", "0s"}, false}, {[]string{"--sweep-period", "2h"}, false},
		{[]string{"--store", "postgres://u@h/d", "--sweep-grace", "1h"}, true}, {[]string{"--store", "postgres://u@h/d", "--sweep-grace", "59m"}, false},
	} {
		got := newFolder(t).inside(append([]string{"config", "print", "--effective"}, row.args...)...)
		if want := map[bool]int{true: exitOK, false: exitUsage}[row.ok]; got.code != want {
			t.Errorf("%v: exit code %d, want %d: %s", row.args, got.code, want, got.stderr)
		}
	}
}
