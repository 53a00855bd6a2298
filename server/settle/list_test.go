package settle_test

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/server/settle"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

func (w *fixture) allFindings(scope registry.Scope) []registry.Finding {
	w.t.Helper()
	page, err := w.registryModel.Findings(w.t.Context(), registry.FindingQuery{Scope: scope, Limit: registry.PageMax})
	if err != nil || page.Cursor != nil {
		w.t.Fatalf("list findings: %v, cursor %v", err, page.Cursor)
	}
	return page.Findings
}

// listed returns the runs in the stored parts of the list.
func (w *fixture) listed(scope registry.Scope) (runs []settle.ListedRun) {
	w.t.Helper()
	for _, f := range w.allFindings(scope) {
		var list settle.List
		if err := json.Unmarshal(f.Details, &list); err != nil {
			w.t.Fatal(err)
		}
		runs = append(runs, list.Runs...)
	}
	return runs
}

// Between the two passes, clients report some runs, so the same file yields other results.
func TestEveryRunIsListedOnceAfterAnInterruptedPass(t *testing.T) {
	t.Parallel()
	const events, reported = 500, 30
	w := newFixture(t)
	var entries []journal.Entry
	for n := range events {
		entries = append(entries, journal.Entry{Key: key("orders", n), Attempt: attempt(n)})
	}
	if err := w.failOpenLog.Append(t.Context(), entries); err != nil {
		t.Fatal(err)
	}
	w.clock.Advance(settle.GraceDefault)
	w.setFaults(nil, func() error { return storage.ErrUnknown })
	if _, err := w.newSettler().Once(t.Context()); !errors.Is(err, storage.ErrUnknown) {
		t.Fatalf("Once = %v, want ErrUnknown", err)
	}
	w.setFaults(nil, nil)
	for n := range reported {
		w.claim(key("orders", n), attempt(n), nil, true)
	}
	w.settleOnce(w.newSettler(), 1)
	counts := map[string]int{}
	for _, run := range w.listed(registry.Of(7)) {
		counts[run.EventID]++
	}
	for n := range events {
		if got := counts[key("orders", n).EventID]; got != 1 {
			t.Fatalf("event %d is listed %d times, want once", n, got)
		}
	}
}

func TestPlatformHoldsTheRunsOfAConfiguredTenant(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	k := key("orders", 1)
	k.Tenant = 9
	w.appendRun(k, attempt(1))
	w.clock.Advance(settle.GraceDefault)
	w.settleOnce(w.newSettler(func(c *settle.Config) { c.Configured = func(id claim.TenantID) bool { return id == 9 } }), 1)
	found := w.allFindings(registry.Installation())
	if len(found) != 2 || len(w.listed(registry.Installation())) != 1 {
		t.Fatalf("the platform's findings = %+v, want an open one and a list of one run", found)
	}
	for _, f := range found {
		if _, needed := settle.Redact(f, k, claim.Never); !needed {
			t.Errorf("erasing the event leaves %s unchanged", f.Kind)
		}
		if _, needed := settle.Redact(f, key("orders", 1), claim.Never); needed {
			t.Errorf("erasing another tenant's event changes %s", f.Kind)
		}
	}
}

func TestSmallReportsShareAPart(t *testing.T) {
	t.Parallel()
	const clients, each = 8, 25
	w := newFixture(t)
	reports := settle.NewReports(w)
	var all sync.WaitGroup
	for client := range clients {
		all.Go(func() {
			for n := range each {
				run := settle.NewListedRun(key("orders", client*each+n), attempt(n), 1, claim.RunRecorded, &claim.Record{})
				if err := reports.Add(t.Context(), settle.Owner{Tenant: 7}, []settle.ListedRun{run}, claim.FromTime(w.clock.Now())); err != nil {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
	if runs, parts := w.listed(registry.Of(7)), w.allFindings(registry.Of(7)); len(runs) != clients*each || len(parts) > 3 {
		t.Errorf("%d runs are listed in %d parts, want %d in at most 3", len(runs), len(parts), clients*each)
	}
}

func TestOnlyOldListsExpire(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	s := w.newSettler()
	for n := range 2 {
		w.appendRun(key("orders", n), attempt(n))
		w.clock.Advance(settle.GraceDefault)
		w.settleOnce(s, 1)
	}
	w.clock.Advance(settle.ListRetention)
	if err := s.ExpireLists(t.Context()); err != nil {
		t.Fatal(err)
	}
	if runs, all := w.listed(registry.Of(7)), w.allFindings(registry.Of(7)); len(runs) != 1 || runs[0].EventID != "event-1" || len(all) != 3 {
		t.Errorf("runs = %v in %d findings, want only event-1, and both open findings", runs, len(all))
	}
}

func TestStoppingServerSkipsTheGracePeriod(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.recordOutage()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := w.newSettler(func(c *settle.Config) { c.Final = time.Hour }).Run(ctx); err != nil {
		t.Fatal(err)
	}
	w.wantSettled()
}

// unknownPart returns a part with one run of unknown outcome for each event number.
func unknownPart(t *testing.T, events ...int) *registry.Finding {
	t.Helper()
	var list settle.List
	for i, n := range events {
		list.Runs = append(list.Runs, settle.NewListedRun(key("orders", n), attempt(i), 1, claim.RunUnknown, &claim.Record{}))
	}
	details, err := json.Marshal(list)
	if err != nil {
		t.Fatal(err)
	}
	return &registry.Finding{Tenant: 7, Kind: settle.KindList, Details: details}
}

func listOf(t *testing.T, part *registry.Finding) (list settle.List) {
	t.Helper()
	if err := json.Unmarshal(part.Details, &list); err != nil {
		t.Fatal(err)
	}
	return list
}

func TestRecheckReadsRepeatedEventsAndLargeParts(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	events := []int{0}
	for n := range claim.BatchItemsMax + 1 {
		events = append(events, n)
	}
	w.claim(key("orders", 0), attempt(1), nil, true)
	w.claim(key("orders", claim.BatchItemsMax), attempt(9999), nil, true)
	part := unknownPart(t, events...)
	if err := settle.Recheck(t.Context(), w, part); err != nil {
		t.Fatal(err)
	}
	runs := listOf(t, part).Runs
	for i, want := range map[int]claim.Settlement{0: claim.MayRunTwice, 1: claim.RunRecorded, 2: claim.RunUnknown, len(runs) - 1: claim.MayRunTwice} {
		if runs[i].Result != want.String() {
			t.Errorf("run %d = %s, want %s", i, runs[i].Result, want)
		}
	}
}
