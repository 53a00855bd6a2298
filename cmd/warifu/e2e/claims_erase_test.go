package e2e

import (
	"slices"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

func TestClaimsErase(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	server := f.dev()
	f.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY="+server.key)
	f.spawn("once", "--consumer", "pay", "--event-id", "e", "--", "true").Want(t, 0, "", "")
	erase := func(code int, stderr string, args ...string) {
		t.Helper()
		f.warifu(append([]string{"claims", "erase", "pay", "--reason", "case 1"}, args...)...).Want(t, code, "", stderr)
	}
	want := func(decision string) {
		t.Helper()
		if a := server.call("Claim", map[string]any{"consumer": "pay", "eventId": "e", "attemptId": attempt(9), "lease": "300s"}); a.Decision != decision {
			t.Fatalf("got %+v, want %s", a, decision)
		}
	}
	erase(0, "runs again", "e", "--dry-run")
	erase(exit.Declined, "runs again", "e")
	erase(exit.Conflict, "", "e", "--yes", "--expected-fence", "1")
	erase(exit.NotFound, "nothing matched", "other", "--yes")
	for _, args := range [][]string{{"erase", "pya", "e"}, {"erase", "pya", "e", "--dry-run"}} {
		o := f.warifu(slices.Concat([]string{"claims"}, args, []string{"--reason", "case 1", "--yes"})...)
		if o.Want(t, exit.NotFound, "", "nothing matched"); strings.Contains(o.Stdout, "erased") {
			t.Errorf("%v printed %q", args, o.Stdout)
		}
	}
	want("DECISION_DUPLICATE")
	erase(0, "runs again", "e", "--yes")
	f.warifu("claims", "explain", "e").Want(t, 0, "the event was erased", "")
	want("DECISION_GRANTED")
	erase(exit.Precondition, "", "e", "--yes")
}
