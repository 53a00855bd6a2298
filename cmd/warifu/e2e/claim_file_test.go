package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/internal/testbinary"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

func TestClaimsInDoubtAreExportedAndResolvedFromACSVFile(t *testing.T) {
	t.Parallel()
	t.Run("embedded", func(t *testing.T) {
		t.Parallel()
		f := newWorkDir(t)
		checkExportAndResolve(f, f.startDev(), 1500)
	})
	t.Run("postgres", func(t *testing.T) {
		if testing.Short() {
			t.Skip("integration tier: needs PostgreSQL")
		}
		t.Parallel()
		f := newWorkDir(t)
		// The race detector makes this many rows take minutes. The other case runs the same code with it.
		if err := errors.Join(os.Remove(f.path("warifu")), os.Symlink(testbinary.Path(t), f.path("warifu"))); err != nil {
			t.Fatal(err)
		}
		checkExportAndResolve(f, f.startDev("--store-file", f.write("store.url", f.migratedDatabase()+"\n")), 10_000)
	})
}

// checkExportAndResolve puts n claims in doubt, exports them, and applies edited copies of the export.
// Under the HOLD policy, a claim whose lease expires is in doubt until an operator resolves or retries it.
func checkExportAndResolve(f *workDir, server *process, n int) {
	t := f.t
	f.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY="+server.key)
	f.warifu("consumers", "put", "pay", "--on-lease-loss", "HOLD", "--reason", "r", "--yes").Want(t, 0, "", "")
	f.warifu("claims", "export", "--consumer", "pya").Want(t, exit.NotFound, "", "") // a misspelled consumer
	for first := 0; first < n; first += 500 {
		items := make([]map[string]any, 500)
		for i := range items {
			items[i] = map[string]any{"consumer": "pay", "eventId": fmt.Sprintf("%020d", first+i), "attemptId": attemptID(1), "lease": "1s"}
		}
		server.call("BatchClaim", map[string]any{"items": items})
	}
	last := fmt.Sprintf("%020d", n-1)
	poll.Eventually(t, "the last lease to expire", func() bool { return f.warifu("claims", "export", "--consumer", "pay", "--prefix", last).Code == 0 })
	f.warifu("claims", "export", f.path("doubt.csv")).Want(t, 0, "", fmt.Sprint(n))
	f.warifu("claims", "export", f.path("doubt.csv")).Want(t, exit.Conflict, "", "") // the file exists
	exported, err := os.ReadFile(f.path("doubt.csv"))
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.SplitAfter(string(exported), "\n")[:n+1]
	lines[1] = "retry" + lines[1] // the first column is the action
	file := strings.Join(lines, "")
	// wantCounts is "{resolved retried alreadyResolved}".
	resolveFile := func(text string, code int, stderr, wantCounts string, more ...string) {
		t.Helper()
		// After a timeout, the resend would count applied rows as already resolved.
		args := []string{"claims", "resolve-file", f.write("decided.csv", text), "--reason", "r", "-o", "json", "--timeout", "5m"}
		o := f.warifu(append(args, more...)...)
		o.Want(t, code, "", stderr)
		var r struct{ Resolved, Retried, AlreadyResolved int }
		if err := json.Unmarshal([]byte(o.Stdout), &r); wantCounts != "" && (err != nil || fmt.Sprint(r) != wantCounts) {
			t.Fatalf("output = %.500s, want the counts %s", o.Stdout, wantCounts)
		}
	}
	resolveAll := []string{"--default-action", "resolve", "--yes"}
	// An invalid or unconfirmed file changes nothing.
	resolveFile(string(exported), exit.NotFound, "no row has an action", "{0 0 0}", "--yes")
	// A spreadsheet has turned the last event ID into a number, without its "text:" prefix and zeros.
	resolveFile(strings.Replace(file, "text:"+last, fmt.Sprint(n-1), 1), exit.Usage, fmt.Sprint("line ", n+1), "{0 0 0}", resolveAll...)
	resolveFile(file+lines[2], exit.Usage, "line 3 lists the same claim", "{0 0 0}", resolveAll...)
	resolveFile(file, exit.Declined, "to retry: 1", "")
	resolveFile(file, 0, "", fmt.Sprintf("{%d 1 0}", n-1), append(resolveAll, "--dry-run")...)
	// Apply only the header and 100 rows, as if the run were interrupted: 1 retry and 99 resolutions.
	resolveFile(strings.Join(lines[:101], ""), 0, "", "{99 1 0}", resolveAll...)
	retried := claimRequest("pay", fmt.Sprintf("%020d", 0), 2)
	retried["lease"] = "3600s" // on a busy machine, the default would expire and put it in doubt again
	if a := server.call("Claim", retried); a.Decision != "DECISION_GRANTED" {
		t.Errorf("claim of the retried event = %+v, want a grant", a)
	}
	// The whole file finishes the interrupted work. A contradicting action is then a conflict.
	resolveFile(file, 0, "", fmt.Sprintf("{%d 0 100}", n-100), resolveAll...)
	f.warifu("claims", "export").Want(t, exit.NotFound, "", "")
	resolveFile(lines[0]+"retry"+lines[2], exit.Conflict, "line 2", "{0 0 0}", "--yes")
	if n < 10_000 { // the file is sent in several requests, which must wait for this rate limit
		f.warifu("tenants", "update", "dev", "--requests-per-second", "1", "--api-key-file", f.path(operatorKeyFile), "--reason", "r", "--yes").Want(t, 0, "", "")
	}
	resolveFile(file, 0, "", fmt.Sprintf("{0 0 %d}", n), resolveAll...)
}
