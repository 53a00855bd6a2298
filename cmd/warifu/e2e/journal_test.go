package e2e

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// writeJournal records runs that were granted while failing open, as a stopped server leaves them.
// The first two are an hour old. Later ones are an hour ahead, as from a fast clock.
func (f *workDir) writeJournal(tenantID claim.TenantID, events ...string) {
	f.t.Helper()
	j, err := journal.New(journal.Config{Dir: f.path("warifu-data/journal"), Clock: time.Now})
	if err != nil {
		f.t.Fatal(err)
	}
	for n, event := range events {
		at := time.Now().Add(-time.Hour)
		if n >= 2 {
			at = time.Now().Add(time.Hour)
		}
		err := j.Append(f.t.Context(), []journal.Entry{{
			Time: claim.FromTime(at), Key: claim.Key{Tenant: tenantID, Consumer: "inventory", EventID: event},
			Attempt: claim.AttemptID{1, 15: byte(n)}, KeyID: "k1",
		}})
		if err != nil {
			f.t.Fatal(err)
		}
	}
	if err := j.Close(); err != nil {
		f.t.Fatal(err)
	}
}

// A server that fails open grants claims while its store is down, and logs them in a local journal.
// `warifu journal` reads that of a stopped server, and reconciles ("settles") it with the store. A
// server that starts with a journal reconciles it itself.
//
// It is not parallel: a process that another test starts would hold the journal's
// lock between fork and exec.
func TestFailOpenJournalIsListedAndReconciledOfflineOrAtStart(t *testing.T) {
	f := newWorkDir(t)
	f.warifu("journal", "status", "--data", f.path("warifu-data")).Want(t, exit.Precondition, "", "there is no journal in")
	f.warifu("journal", "settle", "--data", f.path("warifu-data")).Want(t, exit.Precondition, "", "there is no store in")
	server := f.startDev()
	dataFlag := []string{"--data", f.path("warifu-data")}
	f.warifu(append([]string{"journal", "status"}, dataFlag...)...).Want(t, exit.Precondition, "", "in use by another process")
	f.warifu(append([]string{"journal", "settle"}, dataFlag...)...).Want(t, exit.Precondition, "", "a server is running on")
	server.kill()

	f.writeJournal(1, "e-1", "e-2\n", "e-3") // 1 is the dev tenant's ID
	f.warifu(append([]string{"journal", "status"}, dataFlag...)...).Want(t, exit.OK, "entries  3", "")
	f.warifu(append([]string{"journal", "list", "--limit", "2"}, dataFlag...)...).Want(t, exit.OK, `"e-2\n"`, "")
	var listed []struct {
		EventID string `json:"event_id"`
		Attempt string `json:"attempt_id"`
		KeyID   string `json:"key_id"`
	}
	if err := json.Unmarshal([]byte(f.warifu(append([]string{"journal", "list", "-o", "json"}, dataFlag...)...).Stdout), &listed); err != nil {
		t.Fatal(err)
	}
	if len(listed) != 3 || listed[2].EventID != "e-3" || listed[2].Attempt != "01000000-0000-0000-0000-000000000002" || listed[2].KeyID != "k1" {
		t.Errorf("listed = %+v, want 3 entries, the last e-3 with its attempt ID and key k1", listed)
	}
	type settled struct {
		Files, Findings int64
		Runs            map[string]int64
	}
	// The first run reads 1 file. Its 3 events have no record (UNKNOWN_RUN), which opens 1 finding, a
	// problem record for the operator. The second run finds nothing left to reconcile.
	for _, want := range []settled{{Files: 1, Findings: 1, Runs: map[string]int64{"UNKNOWN_RUN": 3}}, {Files: 0, Findings: 0, Runs: map[string]int64{}}} {
		got := f.warifu(append([]string{"journal", "settle", "-o", "json"}, dataFlag...)...)
		got.Want(t, exit.OK, "", "")
		var done settled
		if err := json.Unmarshal([]byte(got.Stdout), &done); err != nil || fmt.Sprint(done) != fmt.Sprint(want) {
			t.Errorf("settled %+v, %v, want %+v", done, err, want)
		}
	}

	// A starting server reconciles a new journal without any command.
	f.writeJournal(1, "e-4", "e-5")
	server = f.startDev("--journal-grace", "1s", "--log-level", "info")
	server.awaitText(server.Stderr, "reconciled a fail-open journal file")
	server.kill()
	f.warifu(append([]string{"journal", "status"}, dataFlag...)...).Want(t, exit.OK, "entries  0", "")
	store := f.openEmbedded("warifu-data")
	defer store.Close() //nolint:errcheck // it was only read
	page, err := store.Registry().Findings(t.Context(), registry.FindingQuery{Scope: registry.Of(1), States: []registry.FindingState{registry.FindingOpen}, Limit: 10})
	if err != nil || len(page.Findings) != 2 || page.Findings[0].Kind != "reconcile.unprotected_unknown" {
		t.Errorf("findings = %+v, error %v; want one of kind reconcile.unprotected_unknown for each journal", page.Findings, err)
	}
}
