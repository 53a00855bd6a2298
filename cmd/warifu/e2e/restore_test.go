package e2e

import (
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// TestRestoreCommands: a restore is marked and accepted from the command line, both
// after a look at what that means, and the mark outlives the process.
func TestRestoreCommands(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	server := f.dev()
	restore := func(args ...string) clitest.Outcome {
		return f.warifu(append([]string{"restore", "--url", server.url, "--api-key-file", f.path(operatorKeyFile)}, args...)...)
	}
	claim := func(event string, made time.Time) string {
		m := claimOf("demo", event, 1)
		if !made.IsZero() {
			m["eventTime"] = made.UTC().Format(time.RFC3339Nano)
		}
		a := server.call("Claim", m)
		return a.Decision + a.Code
	}
	known := attempt(1)
	if got := claim(known, time.Time{}); got != "DECISION_GRANTED" {
		t.Fatal(got)
	}
	restore("status").Want(t, exit.OK, "", "no restore has been marked")
	restore("accept", "--reason", "r", "--yes").Want(t, exit.OK, "", "no restore has been marked")
	restore("mark", "--at", "yesterday", "--reason", "r").Want(t, exit.Usage, "", "--at")
	restore("mark", "--reason", "r").Want(t, exit.Declined, "", "REASON_RESTORED")
	restore("mark", "--reason", "r", "--dry-run").Want(t, exit.OK, "OPEN", "nothing was changed")
	restore("status").Want(t, exit.OK, "", "no restore has been marked")
	restore("mark", "--restored-to", "1h", "--reason", "the disk broke", "--yes").Want(t, exit.OK, "the disk broke", "TOO_OLD")
	server.kill()
	server = f.dev()
	for event, c := range map[string]struct {
		made time.Time
		want string
	}{
		known: {time.Time{}, "DECISION_GRANTED"}, attempt(2): {time.Time{}, "unavailable"}, attempt(3): {time.Now().Add(-time.Minute), "DECISION_TOO_OLD"},
	} {
		if got := claim(event, c.made); got != c.want {
			t.Errorf("%s made %v: %q, want %q", event, c.made, got, c.want)
		}
	}
	restore("status", "-o", "json").Want(t, exit.OK, "RESTORE_STATE_OPEN", "")
	restore("accept", "--reason", "compared").Want(t, exit.Declined, "", "run again")
	restore("accept", "--reason", "compared", "--yes").Want(t, exit.OK, "ACCEPTED", "")
	if got := claim(attempt(2), time.Time{}); got != "DECISION_GRANTED" {
		t.Errorf("accepted: %q", got)
	}
	f.warifu("restore", "status", "--url", server.url, "--api-key-file", f.path(teamKeyFile)).Want(t, exit.Denied, "", "")
}
