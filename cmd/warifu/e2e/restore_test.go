package e2e

import (
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// A restore mark records that the store has lost records, so an unknown event may be a duplicate.
// Marking and accepting both need confirmation, and the mark survives a restart.
func TestRestoreMarkBlocksUnknownEventsUntilAccepted(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	server := f.startDev()
	restore := func(args ...string) clitest.Outcome {
		return f.warifu(append([]string{"restore", "--url", server.url, "--api-key-file", f.path(operatorKeyFile)}, args...)...)
	}
	// claim returns the decision or the error code. The UUIDs from attemptID also serve as event IDs.
	claim := func(event string, eventTime time.Time) string {
		m := claimRequest("demo", event, 1)
		if !eventTime.IsZero() {
			m["eventTime"] = eventTime.UTC().Format(time.RFC3339Nano)
		}
		a := server.call("Claim", m)
		return a.Decision + a.Code
	}
	known := attemptID(1)
	if got := claim(known, time.Time{}); got != "DECISION_GRANTED" {
		t.Fatalf("claim before the mark = %q, want a grant", got)
	}
	restore("status").Want(t, exit.OK, "", "no restore has been marked")
	restore("accept", "--reason", "r", "--yes").Want(t, exit.Precondition, "", "warifu restore mark")
	restore("withdraw", "--reason", "r", "--yes").Want(t, exit.Precondition, "", "warifu restore mark")
	restore("mark", "--at", "yesterday", "--reason", "r").Want(t, exit.Usage, "", "--at")
	restore("mark", "--reason", "r").Want(t, exit.Declined, "", "REASON_RESTORED")
	restore("mark", "--reason", "r", "--dry-run").Want(t, exit.OK, "OPEN", "nothing was changed")
	restore("status").Want(t, exit.OK, "", "no restore has been marked")
	restore("mark", "--restored-to", "1h", "--reason", "the disk broke", "--yes").Want(t, exit.OK, "the disk broke", "TOO_OLD")
	server.kill()
	server = f.startDev()
	// A known attempt keeps its grant. An unknown event waits, or is too old if it predates the mark.
	for event, c := range map[string]struct {
		eventTime time.Time
		want      string
	}{
		known: {time.Time{}, "DECISION_GRANTED"}, attemptID(2): {time.Time{}, "unavailable"}, attemptID(3): {time.Now().Add(-time.Minute), "DECISION_TOO_OLD"},
	} {
		if got := claim(event, c.eventTime); got != c.want {
			t.Errorf("claim of %s with event time %v = %q, want %q", event, c.eventTime, got, c.want)
		}
	}
	restore("status", "-o", "json").Want(t, exit.OK, "RESTORE_STATE_OPEN", "")
	restore("accept", "--reason", "compared").Want(t, exit.Declined, "", "run again")
	restore("accept", "--reason", "compared", "--yes").Want(t, exit.OK, "ACCEPTED", "")
	restore("accept", "--reason", "compared", "--yes").Want(t, exit.Precondition, "", "was accepted at")
	if got := claim(attemptID(2), time.Time{}); got != "DECISION_GRANTED" {
		t.Errorf("claim after accepting = %q, want a grant", got)
	}
	f.warifu("restore", "status", "--url", server.url, "--api-key-file", f.path(teamKeyFile)).Want(t, exit.Denied, "", "")
}
