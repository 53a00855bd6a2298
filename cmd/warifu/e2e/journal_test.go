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

// unprotected journals runs of a tenant in the folder's data, as a server does
// that is gone: two of an hour ago, and those that follow of hours to come, because
// its clock was ahead.
func (f *folder) unprotected(of claim.TenantID, events ...string) {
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
			Time: claim.FromTime(at), Key: claim.Key{Tenant: of, Consumer: "inventory", EventID: event},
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

// TestJournal is the journal of a server that is gone: looked at, settled in its
// store, and settled by a server that has it.
//
// It is not parallel: a process that another test starts would hold the journal's
// lock between fork and exec.
func TestJournal(t *testing.T) {
	f := newFolder(t)
	f.warifu("journal", "status", "--data", f.path("warifu-data")).Want(t, exit.Precondition, "", "there is no journal in")
	f.warifu("journal", "settle", "--data", f.path("warifu-data")).Want(t, exit.Precondition, "", "there is no store in")
	p := f.dev()
	place := []string{"--data", f.path("warifu-data")}
	f.warifu(append([]string{"journal", "status"}, place...)...).Want(t, exit.Precondition, "", "in use by another process")
	f.warifu(append([]string{"journal", "settle"}, place...)...).Want(t, exit.Precondition, "", "a server is running on")
	p.kill()

	f.unprotected(1, "e-1", "e-2\n", "e-3")
	f.warifu(append([]string{"journal", "status"}, place...)...).Want(t, exit.OK, "entries  3", "")
	f.warifu(append([]string{"journal", "list", "--limit", "2"}, place...)...).Want(t, exit.OK, `"e-2\n"`, "")
	var listed []struct {
		EventID string `json:"event_id"`
		Attempt string `json:"attempt_id"`
		KeyID   string `json:"key_id"`
	}
	if err := json.Unmarshal([]byte(f.warifu(append([]string{"journal", "list", "-o", "json"}, place...)...).Stdout), &listed); err != nil {
		t.Fatal(err)
	}
	if len(listed) != 3 || listed[2].EventID != "e-3" || listed[2].Attempt != "01000000-0000-0000-0000-000000000002" || listed[2].KeyID != "k1" {
		t.Errorf("listed %+v", listed)
	}
	type settled struct {
		Files, Findings int64
		Runs            map[string]int64
	}
	for _, want := range []settled{{1, 1, map[string]int64{"UNKNOWN_RUN": 3}}, {0, 0, map[string]int64{}}} {
		got := f.warifu(append([]string{"journal", "settle", "-o", "json"}, place...)...)
		got.Want(t, exit.OK, "", "")
		var done settled
		if err := json.Unmarshal([]byte(got.Stdout), &done); err != nil || fmt.Sprint(done) != fmt.Sprint(want) {
			t.Errorf("settled %+v, %v, want %+v", done, err, want)
		}
	}

	f.unprotected(1, "e-4", "e-5")
	p = f.dev("--journal-grace", "1s", "--log-level", "info")
	p.awaitText(p.Stderr, "reconciled a fail-open journal file")
	p.kill()
	f.warifu(append([]string{"journal", "status"}, place...)...).Want(t, exit.OK, "entries  0", "")
	store := f.openEmbedded("warifu-data")
	defer store.Close() //nolint:errcheck // it was only read
	page, err := store.Registry().Findings(t.Context(), registry.FindingQuery{Scope: registry.Of(1), Limit: 10})
	if err != nil || len(page.Findings) != 2 || page.Findings[0].Kind != "reconcile.unprotected_unknown" {
		t.Errorf("%+v, %v", page.Findings, err)
	}
}
