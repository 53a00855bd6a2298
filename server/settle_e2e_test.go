package server_test

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/server/settle"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// aftermath is an installation whose tenant "acme" has a FAIL_OPEN consumer
// "open", and what settles its journal.
type aftermath struct {
	*installation
	list *journal.Journal
}

func newAftermath(t *testing.T) *aftermath {
	t.Helper()
	a := &aftermath{}
	a.installation = installWithAcme(t, func(c *server.Config) { a.list = c.Journal })
	_, err := a.team("acme").PutConsumer(t.Context(), &warifuv1.PutConsumerRequest{Name: "open", Change: reason(0), Policy: &warifuv1.ConsumerPolicy{
		OnUnavailable: warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_OPEN,
	}})
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// settle does what a server's loop does once; it is a new process each time.
func (a *aftermath) settle() settle.Stats {
	a.t.Helper()
	s, err := settle.New(settle.Config{
		Journal: a.list, Store: a.store, Registry: a.rows, Clock: a.clock.Now,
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

func (a *aftermath) claim(event, attempt string) warifuv1.Decision {
	a.t.Helper()
	res, err := a.client("acme").Claim(a.t.Context(), &warifuv1.ClaimRequest{Consumer: "open", EventId: event, AttemptId: attempt})
	if err != nil {
		a.t.Fatal(err)
	}
	return res.GetDecision()
}

// counts sums what findings of a kind count.
func (a *aftermath) counts(kind string) (runs, findings int64) {
	a.t.Helper()
	res, err := a.team("acme").ListFindings(a.t.Context(), &warifuv1.ListFindingsRequest{Kind: kind, Consumer: "open"})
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

// TestUnprotectedRunsAreJournaledAndReconciled: an outage from its first unprotected run to the last one that is
// accounted for.
func TestUnprotectedRunsAreJournaledAndReconciled(t *testing.T) {
	t.Parallel()
	const events = 40
	a := newAftermath(t)
	attempts := make([]string, events)
	event := func(n int) string { return fmt.Sprint("event-", n) }
	a.failing(func(_ context.Context, c storagetest.Call) storagetest.Fault {
		if c.Method == storagetest.InsertOrGet && c.Index == 0 {
			return storagetest.Fault{After: storage.ErrUnknown} // the first one is made, and nobody hears of it
		}
		return storagetest.Fault{Before: storage.ErrUnavailable}
	})
	for n := range events {
		attempts[n] = uuid.NewString()
		if got := a.claim(event(n), attempts[n]); got != warifuv1.Decision_DECISION_UNPROTECTED {
			t.Fatalf("event %d: %v", n, got)
		}
	}
	a.failing(nil)
	a.clock.Advance(time.Minute) // the breaker asks again

	var known []*warifuv1.ReconcileItem // 0-9: their client knows that they ran
	for n := range 10 {
		known = append(known, unprotectedRun(event(n), attempts[n], func(m *warifuv1.ReconcileItem) { m.Consumer = "open" }))
	}
	for n, r := range a.reconcile("acme", known...) {
		want := recorded
		if n == 0 {
			want = warifuv1.Settlement_SETTLEMENT_COMPLETED
		}
		if r.GetSettlement() != want {
			t.Errorf("event %d: %v, want %v", n, r.GetSettlement(), want)
		}
	}
	for n := 10; n < 15; n++ { // 10-14: delivered again
		if got := a.claim(event(n), uuid.NewString()); got != warifuv1.Decision_DECISION_GRANTED {
			t.Errorf("event %d: %v", n, got)
		}
	}

	a.clock.Advance(settle.GraceDefault)
	n := a.settle()
	want := [claim.Settlements]int64{claim.RunUnchanged: 10, claim.MayRunTwice: 5, claim.RunUnknown: events - 15}
	if n.Settled != want || n.Findings != 2 || a.list.Stats().Entries != 0 {
		t.Errorf("%+v, want %v; journal %+v", n, want, a.list.Stats())
	}
	stored := a.dumpTenant(4)
	if again := a.settle(); again != (settle.Stats{}) || a.dumpTenant(4) != stored {
		t.Errorf("settled again: %+v", again)
	}
	for kind, want := range map[string]int64{"reconcile.unprotected_unknown": events - 15, "reconcile.may_run_twice": 5} {
		if runs, findings := a.counts(kind); runs != want || findings != 1 {
			t.Errorf("%s: %d runs in %d findings, want %d in one", kind, runs, findings, want)
		}
	}
	page, err := a.rows.Audit(t.Context(), registry.AuditQuery{Scope: registry.Of(4), Limit: 1})
	if err != nil || page.Entries[0].Actor != settle.Actor || page.Entries[0].Target != "open" {
		t.Errorf("audit %+v, %v", page.Entries, err)
	}

	// Who knows wins, however late, and what never ran is not lost.
	late := unprotectedRun(event(20), attempts[20], func(m *warifuv1.ReconcileItem) { m.Consumer = "open" })
	if got := a.reconcile("acme", late)[0].GetSettlement(); got != recorded {
		t.Errorf("late: %v", got)
	}
	for n, want := range map[int]warifuv1.Decision{
		0: warifuv1.Decision_DECISION_DUPLICATE, 9: warifuv1.Decision_DECISION_DUPLICATE, 20: warifuv1.Decision_DECISION_DUPLICATE,
		21: warifuv1.Decision_DECISION_GRANTED,
	} {
		if got := a.claim(event(n), uuid.NewString()); got != want {
			t.Errorf("event %d comes again: %v, want %v", n, got, want)
		}
	}
}
