package e2e

import (
	"slices"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

func TestErasedEventIsGrantedAgainOnlyAfterConfirmation(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	server := f.startDev()
	f.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY="+server.key)
	f.spawn("once", "--consumer", "pay", "--event-id", "e", "--", "true").Want(t, 0, "", "")
	erase := func(code int, stderr string, args ...string) {
		t.Helper()
		f.warifu(append([]string{"claims", "erase", "pay", "--reason", "case 1"}, args...)...).Want(t, code, "", stderr)
	}
	wantDecision := func(decision string) {
		t.Helper()
		if a := server.call("Claim", map[string]any{"consumer": "pay", "eventId": "e", "attemptId": attemptID(9), "lease": "300s"}); a.Decision != decision {
			t.Fatalf("claim = %+v, want %s", a, decision)
		}
	}
	// A dry run, a missing confirmation, a wrong fencing token and another event all leave the record.
	erase(0, "runs again", "e", "--dry-run")
	erase(exit.Declined, "runs again", "e")
	erase(exit.Conflict, "", "e", "--yes", "--expected-fence", "1")
	erase(exit.NotFound, "nothing matched", "other", "--yes")
	// A misspelled consumer matches nothing.
	for _, args := range [][]string{{"erase", "pya", "e"}, {"erase", "pya", "e", "--dry-run"}} {
		o := f.warifu(slices.Concat([]string{"claims"}, args, []string{"--reason", "case 1", "--yes"})...)
		if o.Want(t, exit.NotFound, "", "nothing matched"); strings.Contains(o.Stdout, "erased") {
			t.Errorf("%v printed %q, want no report of an erasure", args, o.Stdout)
		}
	}
	wantDecision("DECISION_DUPLICATE")
	erase(0, "runs again", "e", "--yes")
	f.warifu("claims", "explain", "e").Want(t, 0, "the event was erased", "")
	wantDecision("DECISION_GRANTED")
	// The event now has an active lease, so it cannot be erased.
	erase(exit.Precondition, "", "e", "--yes")
}
