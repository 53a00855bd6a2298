package e2e

import (
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// The sweep deletes expired records. The shortest retention and grace make them due in seconds.
func TestPausedSweepSurvivesARestartAndDeletesOnResume(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	flags := []string{"--sweep-grace", "1s", "--sweep-period", "1s"}
	server := f.startDev(flags...)
	operator, team := f.path("warifu-data/dev-platform.key"), f.path("warifu-data/dev.key")
	sweep := func(args ...string) clitest.Outcome {
		return f.warifu(append([]string{"sweep", "--url", server.url, "--api-key-file", operator, "-o", "json"}, args...)...)
	}
	f.warifu("consumers", "put", "demo", "--redelivery-window", "1s", "--retention", "1s", "--lease-default", "1s", "--reason", "r",
		"--url", server.url, "--api-key-file", team).Want(t, exit.OK, "", "")
	sweep("pause", "--reason", "to look").Want(t, exit.OK, "to look", "")
	sweep("run").Want(t, exit.Precondition, "", "resume them first")
	for n := range 3 {
		if got := server.call("Claim", claimRequest("demo", attemptID(n), n+1)); got.Decision != "DECISION_GRANTED" {
			t.Fatalf("claim = %+v, want a grant", got)
		}
	}
	server.kill()
	server = f.startDev(flags...)
	var seen struct {
		Due string `json:"due"`
	}
	poll.Eventually(t, "three records are due", func() bool { // after a second each of lease, window and grace
		sweep("preview").Decode(t, &seen)
		return seen.Due == "3"
	})
	// A dry run still shows the reason for the pause.
	sweep("resume", "--reason", "seen", "--dry-run").Want(t, exit.OK, "to look", "nothing was changed")
	sweep("resume", "--reason", "seen").Want(t, exit.OK, "", "")
	poll.Eventually(t, "the records are deleted", func() bool { // by this sweep or by the server's own
		sweep("run").Decode(t, new(struct{ Looked, Deleted, Held int64 }))
		var left []any
		f.warifu("claims", "list", "--url", server.url, "--api-key-file", team, "-o", "json").Decode(t, &left)
		return len(left) == 0
	})
	sweep("status").Want(t, exit.OK, "SWEEP_STATE_", "")
	sweep("resume", "--reason", "again").Want(t, exit.OK, "", "the sweep is not paused")
	f.warifu("sweep", "status", "--url", server.url, "--api-key-file", team).Want(t, exit.Denied, "", "")
}

// The command applies a changed retention to existing records. Shortening it needs confirmation.
func TestApplyRetentionPreviewsConfirmsAndControlsItsJob(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	server := f.startDev()
	run := func(args ...string) clitest.Outcome {
		return f.warifu(append([]string{"consumers", "--url", server.url, "--api-key-file", f.path("warifu-data/dev.key")}, args...)...)
	}
	put := func(window string) {
		run("put", "demo", "--redelivery-window", window, "--reason", "r", "--yes").Want(t, exit.OK, "", "")
	}
	put("1d")
	for n := range 2 {
		server.call("Claim", claimRequest("demo", attemptID(n), n+1))
	}
	// Retention defaults to twice the window, so both records would now expire sooner.
	put("1h")
	run("apply-retention", "demo", "--dry-run").Want(t, exit.OK, "expire sooner  2", "nothing was changed")
	run("apply-retention", "demo", "--reason", "r").Want(t, exit.Declined, "", "2 sooner")
	run("apply-retention", "demo", "--status").Want(t, exit.NotFound, "", "")
	run("apply-retention", "demo", "--reason", "r", "--expected-version", "1", "--yes").Want(t, exit.Conflict, "", "")
	// The command starts a background job. Only one can run, and a canceled one cannot resume.
	run("apply-retention", "demo", "--reason", "r", "--yes").Want(t, exit.OK, "PENDING", "")
	run("apply-retention", "demo", "--reason", "r", "--yes").Want(t, exit.Precondition, "", "is already applying retention")
	run("apply-retention", "demo", "--pause", "--reason", "r").Want(t, exit.OK, "PENDING, paused", "")
	run("apply-retention", "demo", "--cancel", "--reason", "r", "-o", "yaml").Want(t, exit.OK, "JOB_STATE_CANCELLED", "")
	run("apply-retention", "demo", "--resume", "--reason", "r").Want(t, exit.Precondition, "", "has already finished")
	put("2d")
	run("apply-retention", "demo", "--dry-run", "-o", "json").Want(t, exit.OK, `"longer": "2"`, "nothing was changed")
}

func TestSweepGraceAndPeriodAreRangeChecked(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		args []string
		ok   bool
	}{
		{[]string{"--sweep-grace", "1s"}, true}, {[]string{"--sweep-grace", "999ms"}, false}, {[]string{"--sweep-grace", "31d"}, false},
		{[]string{"--sweep-period", "1s"}, true}, {[]string{"--sweep-period", "0s"}, false}, {[]string{"--sweep-period", "2h"}, false},
		// A SQL store needs a grace of at least one hour.
		{[]string{"--store", "postgres://u@h/d?sslmode=require", "--sweep-grace", "1h"}, true}, {[]string{"--store", "postgres://u@h/d?sslmode=require", "--sweep-grace", "59m"}, false},
	} {
		got := newWorkDir(t).warifu(append([]string{"config", "print", "--effective"}, row.args...)...)
		if want := map[bool]int{true: exit.OK, false: exit.Usage}[row.ok]; got.Code != want {
			t.Errorf("%v: exit code %d, want %d: %s", row.args, got.Code, want, got.Stderr)
		}
	}
}
