package server_test

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"time"
	"uuid"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/server/settle"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// failOpenFixture is an installation whose tenant "acme" has the FAIL_OPEN consumer
// "open", with access to the server's journal.
type failOpenFixture struct {
	*installation
	journal *journal.Journal
}

func newFailOpenFixture(t *testing.T) *failOpenFixture {
	t.Helper()
	a := &failOpenFixture{}
	a.installation = installWithAcme(t, func(c *server.Config) { a.journal = c.Journal })
	_, err := a.tenantAdmin("acme").PutConsumer(t.Context(), &warifuv1.PutConsumerRequest{Name: "open", Change: changeAtVersion(0), Policy: &warifuv1.ConsumerPolicy{
		OnUnavailable: warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_OPEN,
	}})
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// reconcileJournal runs one pass of the server's background loop, as a new process would.
func (a *failOpenFixture) reconcileJournal() settle.Stats {
	a.t.Helper()
	s, err := settle.New(settle.Config{
		Journal: a.journal, Store: a.store, Registry: a.registryStore, Clock: a.clock.Now,
		Pause: func(ctx context.Context, _ time.Duration) error { return ctx.Err() },
	})
	if err != nil {
		a.t.Fatal(err)
	}
	if _, err := s.Once(a.t.Context()); err != nil {
		a.t.Fatal(err)
	}
	return s.Stats()
}

func (a *failOpenFixture) claim(event, attempt string) warifuv1.Decision {
	a.t.Helper()
	res, err := a.client("acme").Claim(a.t.Context(), &warifuv1.ClaimRequest{Consumer: "open", EventId: event, AttemptId: attempt})
	if err != nil {
		a.t.Fatal(err)
	}
	return res.GetDecision()
}

// findingTotals returns the number of findings of a kind, and the runs that they report.
func (a *failOpenFixture) findingTotals(kind string) (runs, findings int64) {
	a.t.Helper()
	res, err := a.tenantAdmin("acme").ListFindings(a.t.Context(), &warifuv1.ListFindingsRequest{Kind: kind, Consumer: "open"})
	if err != nil {
		a.t.Fatal(err)
	}
	for _, f := range res.GetFindings() {
		var d struct{ Attempts int64 }
		if err := json.Unmarshal([]byte(f.GetDetails()), &d); err != nil {
			a.t.Fatal(err)
		}
		runs, findings = runs+d.Attempts, findings+1
	}
	return runs, findings
}

// During an outage, the server lets workers run events without a grant (UNPROTECTED), and notes
// each in its journal. It later compares the journal with the store, and raises findings for an
// operator about the runs that it cannot account for.
func TestUnprotectedRunsAreJournaledAndReconciled(t *testing.T) {
	t.Parallel()
	const events = 40
	a := newFailOpenFixture(t)
	attempts := make([]string, events)
	event := func(n int) string { return fmt.Sprint("event-", n) }
	a.injectFaults(func(_ context.Context, c storagetest.Call) storagetest.Fault {
		if c.Method == storagetest.InsertOrGet && c.Index == 0 {
			return storagetest.Fault{After: storage.ErrUnknown} // the first write succeeds, but its reply is lost
		}
		return storagetest.Fault{Before: storage.ErrUnavailable}
	})
	for n := range events {
		attempts[n] = uuid.New().String()
		if got := a.claim(event(n), attempts[n]); got != warifuv1.Decision_DECISION_UNPROTECTED {
			t.Fatalf("event %d during the outage: %v, want UNPROTECTED", n, got)
		}
	}
	a.injectFaults(nil)
	a.clock.Advance(time.Minute) // the circuit breaker allows a probe

	var known []*warifuv1.ReconcileItem // the client reports that events 0-9 ran
	for n := range 10 {
		known = append(known, unprotectedRun(event(n), attempts[n], func(m *warifuv1.ReconcileItem) { m.Consumer = "open" }))
	}
	for n, r := range a.reconcile("acme", known...) {
		want := recorded
		if n == 0 { // its claim was written
			want = warifuv1.Settlement_SETTLEMENT_COMPLETED
		}
		if r.GetSettlement() != want {
			t.Errorf("event %d: %v, want %v", n, r.GetSettlement(), want)
		}
	}
	for n := 10; n < 15; n++ { // events 10-14 are redelivered
		if got := a.claim(event(n), uuid.New().String()); got != warifuv1.Decision_DECISION_GRANTED {
			t.Errorf("redelivery of event %d: %v, want GRANTED", n, got)
		}
	}

	// The 10 reported runs need no change, the 5 redelivered events may run twice, and
	// nothing is known about the rest.
	a.clock.Advance(settle.GraceDefault)
	stats := a.reconcileJournal()
	want := [claim.Settlements]int64{claim.RunUnchanged: 10, claim.MayRunTwice: 5, claim.RunUnknown: events - 15}
	if stats.Settled != want || stats.Findings != 2 || a.journal.Stats().Entries != 0 {
		t.Errorf("stats = %+v, want settlements %v, 2 findings and an empty journal; journal = %+v", stats, want, a.journal.Stats())
	}
	stored := a.dumpTenant(4)
	if again := a.reconcileJournal(); again != (settle.Stats{}) || a.dumpTenant(4) != stored {
		t.Errorf("second pass = %+v, want it to change nothing", again)
	}
	for kind, want := range map[string]int64{"reconcile.unprotected_unknown": events - 15, "reconcile.may_run_twice": 5} {
		if runs, findings := a.findingTotals(kind); runs != want || findings != 1 {
			t.Errorf("%s: %d runs in %d findings, want %d in one", kind, runs, findings, want)
		}
	}
	page, err := a.registryStore.Audit(t.Context(), registry.AuditQuery{Scope: registry.Of(4), Limit: 1})
	if err != nil || page.Entries[0].Actor != settle.Actor || page.Entries[0].Target != "open" {
		t.Errorf("audit log = %+v, %v, want the reconciler's entry for the consumer open", page.Entries, err)
	}

	// A client's late report still records its run. An event without a report runs again.
	late := unprotectedRun(event(20), attempts[20], func(m *warifuv1.ReconcileItem) { m.Consumer = "open" })
	if got := a.reconcile("acme", late)[0].GetSettlement(); got != recorded {
		t.Errorf("late report: %v, want RECORDED", got)
	}
	for n, want := range map[int]warifuv1.Decision{
		0: warifuv1.Decision_DECISION_DUPLICATE, 9: warifuv1.Decision_DECISION_DUPLICATE, 20: warifuv1.Decision_DECISION_DUPLICATE,
		21: warifuv1.Decision_DECISION_GRANTED,
	} {
		if got := a.claim(event(n), uuid.New().String()); got != want {
			t.Errorf("redelivery of event %d: %v, want %v", n, got, want)
		}
	}
}
