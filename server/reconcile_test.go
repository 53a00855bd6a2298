package server_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// Settlements and evidence of the tests.
const (
	recorded   = warifuv1.Settlement_SETTLEMENT_RECORDED
	unchanged  = warifuv1.Settlement_SETTLEMENT_UNCHANGED
	ranTwice   = warifuv1.Settlement_SETTLEMENT_RAN_TWICE
	conflict   = warifuv1.Settlement_SETTLEMENT_CONFLICT
	mayTwice   = warifuv1.Settlement_SETTLEMENT_MAY_RUN_TWICE
	cannotTell = warifuv1.Settlement_SETTLEMENT_CANNOT_TELL
	unknownRun = warifuv1.Settlement_SETTLEMENT_UNKNOWN_RUN

	evidenceRan = warifuv1.Evidence_EVIDENCE_RAN
	evidenceMay = warifuv1.Evidence_EVIDENCE_MAY_HAVE_RUN
)

// run is a run that finished now, with nothing known of its result.
func run(eventID, attempt string, edits ...func(*warifuv1.ReconcileItem)) *warifuv1.ReconcileItem {
	m := &warifuv1.ReconcileItem{
		Consumer: "orders", EventId: eventID, AttemptId: attempt, Evidence: evidenceRan, RanAt: timestamppb.New(storagetest.Start),
	}
	for _, edit := range edits {
		edit(m)
	}
	return m
}

func suspected(m *warifuv1.ReconcileItem) { m.Evidence = evidenceMay }

func ofContent(value string) func(*warifuv1.ReconcileItem) {
	return func(m *warifuv1.ReconcileItem) {
		m.Digests = []*warifuv1.Digest{{Scheme: "raw", Value: []byte(value)}}
	}
}

// reconcile sends runs and demands an answer about each.
func (r *rig) reconcile(key string, items ...*warifuv1.ReconcileItem) []*warifuv1.ReconcileAnswer {
	r.t.Helper()
	res, err := r.client(key).Reconcile(r.t.Context(), &warifuv1.ReconcileRequest{Items: items})
	if err != nil {
		r.t.Fatal(err)
	}
	out := make([]*warifuv1.ReconcileAnswer, len(items))
	for i, item := range res.GetResults() {
		if out[i] = item.GetReconcile(); out[i] == nil || out[i].GetEventId() != items[i].GetEventId() || out[i].GetAttemptId() != items[i].GetAttemptId() {
			r.t.Fatalf("item %d is answered %v", i, item)
		}
	}
	return out
}

func (in *installation) findings(tenant claim.TenantID) (found []registry.Finding) {
	in.t.Helper()
	page, err := in.rows.Findings(in.t.Context(), registry.FindingQuery{Scope: registry.Of(tenant), Limit: registry.PageMax})
	if err != nil {
		in.t.Fatal(err)
	}
	return page.Findings
}

// acme is an installation with one tenant of the registry, whose number is 4.
func acme(t *testing.T, opts ...option) *installation {
	t.Helper()
	in := install(t, opts...)
	if made := in.tenant("acme", map[string][]string{"acme": {"claim", "read", "resolve", "admin:tenant"}}); made.GetId() != 4 {
		t.Fatalf("acme is tenant %d", made.GetId())
	}
	return in
}

// TestReconcile: each kind of run comes to what it should, and to the same when it
// is sent again; findings are there once and name what they are about.
func TestReconcile(t *testing.T) {
	t.Parallel()
	in, ctx := acme(t), t.Context()
	c := in.client("acme")
	grant := func(event, attempt string) *warifuv1.Grant {
		res, err := c.Claim(ctx, &warifuv1.ClaimRequest{
			Consumer: "orders", EventId: event, AttemptId: attempt, Digests: []*warifuv1.Digest{{Scheme: "raw", Value: []byte("seven")}},
		})
		if err != nil || res.GetGrant() == nil {
			t.Fatalf("%v, %v", res, err)
		}
		return res.GetGrant()
	}
	for _, event := range []string{"done", "done by it"} {
		g := grant(event, attemptA)
		if _, err := c.Complete(ctx, &warifuv1.CompleteRequest{Consumer: "orders", EventId: event, AttemptId: attemptA, Fence: g.GetFence(), Completion: success("sold")}); err != nil {
			t.Fatal(err)
		}
	}
	grant("granted", attemptA)
	grant("its own", attemptB)
	seven := ofContent("seven")
	long := func(m *warifuv1.ReconcileItem) {
		m.RanAt = timestamppb.New(storagetest.Start.Add(-claim.RetentionDefault))
	}
	items := []*warifuv1.ReconcileItem{
		run("new", attemptB, seven), run("old", attemptB, long), run("suspect", attemptB, suspected),
		run("done", attemptB, seven), run("done", attemptB, ofContent("eight")), run("done by it", attemptA, seven),
		run("granted", attemptB, seven), run("its own", attemptB, seven), run("done", attemptB, seven, suspected),
	}
	want := []warifuv1.Settlement{
		recorded, cannotTell, unknownRun, ranTwice, conflict, unchanged, mayTwice, warifuv1.Settlement_SETTLEMENT_COMPLETED, mayTwice,
	}
	first := in.reconcile("acme", items...)
	again := in.reconcile("acme", items...)
	for i, w := range want {
		if got := first[i].GetSettlement(); got != w {
			t.Errorf("item %d: %v, want %v", i, got, w)
		}
		if w == recorded || w == warifuv1.Settlement_SETTLEMENT_COMPLETED {
			w = unchanged
		}
		if got := again[i].GetSettlement(); got != w || again[i].GetFindingId() != first[i].GetFindingId() {
			t.Errorf("item %d again: %v, want %v: %v", i, got, w, again[i])
		}
	}
	found := in.findings(4)
	if len(found) != 6 {
		t.Errorf("%d findings: %+v", len(found), found)
	}
	for _, f := range found {
		if f.Consumer != "orders" || f.EventID == "" || !strings.HasPrefix(f.Kind, "reconcile.") || !strings.Contains(string(f.Details), attemptB) {
			t.Errorf("finding %+v", f)
		}
	}
	if state := first[3].GetState(); state != warifuv1.State_STATE_COMPLETED {
		t.Errorf("state %v", state)
	}
	if body := in.scrape(); !strings.Contains(body, `warifu_reconciled_runs_total{evidence="ran",settlement="unchanged"} 4`) {
		t.Errorf("metrics: %s", body)
	}
}

func (r *rig) scrape() string {
	r.t.Helper()
	families, err := r.registry.Gather()
	if err != nil {
		r.t.Fatal(err)
	}
	var out strings.Builder
	for _, f := range families {
		if f.GetName() == "warifu_reconciled_runs_total" {
			for _, m := range f.GetMetric() {
				fmt.Fprintf(&out, "%s{evidence=%q,settlement=%q} %v\n", f.GetName(), m.GetLabel()[0].GetValue(), m.GetLabel()[1].GetValue(), m.GetCounter().GetValue())
			}
		}
	}
	return out.String()
}

// TestReconcileReplays: who comes after a recorded run is answered with what it
// left, as far as anybody knows, and is told when it ran.
func TestReconcileReplays(t *testing.T) {
	t.Parallel()
	r := setup(t)
	result := func(c *warifuv1.Completion) func(*warifuv1.ReconcileItem) {
		return func(m *warifuv1.ReconcileItem) { m.Completion = c }
	}
	unprotected := warifuv1.ResultOmitted_RESULT_OMITTED_UNPROTECTED
	for name, row := range map[string]struct {
		left *warifuv1.Completion
		want *warifuv1.StoredResult
	}{
		"nothing known": {nil, &warifuv1.StoredResult{Outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED, ResultOmitted: unprotected}},
		"outcome known": {
			&warifuv1.Completion{Outcome: warifuv1.Outcome_OUTCOME_REJECTED, ResultOmitted: unprotected, Metadata: map[string]string{"a": "b"}},
			&warifuv1.StoredResult{Outcome: warifuv1.Outcome_OUTCOME_REJECTED, ResultOmitted: unprotected, Metadata: map[string]string{"a": "b"}},
		},
		"all known": {success("sold"), &warifuv1.StoredResult{Outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED, Result: []byte("sold")}},
	} {
		if got := r.reconcile("shop", run(name, attemptA, result(row.left)))[0].GetSettlement(); got != recorded {
			t.Fatalf("%s: %v", name, got)
		}
		res, err := r.client("shop").Claim(t.Context(), request(name, attemptB))
		if err != nil || res.GetDecision() != warifuv1.Decision_DECISION_DUPLICATE || !res.GetAccepted() {
			t.Fatalf("%s: %v, %v", name, res, err)
		}
		got := res.GetResult()
		if got.GetOutcome() != row.want.GetOutcome() || string(got.GetResult()) != string(row.want.GetResult()) || got.GetResultOmitted() != row.want.GetResultOmitted() ||
			len(got.GetMetadata()) != len(row.want.GetMetadata())+1 || got.GetMetadata()[claim.UnprotectedSince] != storagetest.Start.UTC().Format(time.RFC3339) {
			t.Errorf("%s: %v", name, got)
		}
	}
}

// TestReconcileInvalid: each refusal names the field, changes nothing, and leaves
// the other items alone.
func TestReconcileInvalid(t *testing.T) {
	t.Parallel()
	r := setup(t)
	for field, edits := range map[string][]func(*warifuv1.ReconcileItem){
		"consumer": {func(m *warifuv1.ReconcileItem) { m.Consumer = "" }},
		"event_id": {func(m *warifuv1.ReconcileItem) { m.EventId = "" }},
		"attempt_id": {
			func(m *warifuv1.ReconcileItem) { m.AttemptId = "" }, func(m *warifuv1.ReconcileItem) { m.AttemptId = uuid.Nil.String() },
		},
		"digests[0].value": {ofContent("")},
		"evidence":         {func(m *warifuv1.ReconcileItem) { m.Evidence = 0 }, func(m *warifuv1.ReconcileItem) { m.Evidence = 77 }},
		"ran_at": {
			func(m *warifuv1.ReconcileItem) { m.RanAt = nil }, func(m *warifuv1.ReconcileItem) { m.RanAt = &timestamppb.Timestamp{} },
			func(m *warifuv1.ReconcileItem) { m.RanAt = &timestamppb.Timestamp{Seconds: 1, Nanos: -1} },
			func(m *warifuv1.ReconcileItem) {
				m.RanAt = timestamppb.New(storagetest.Start.Add(claim.SkewMax + time.Microsecond))
			},
		},
		"completion":         {func(m *warifuv1.ReconcileItem) { suspected(m); m.Completion = success("") }},
		"completion.outcome": {func(m *warifuv1.ReconcileItem) { m.Completion = &warifuv1.Completion{} }},
		"completion.result": {func(m *warifuv1.ReconcileItem) {
			m.Completion = success("sold")
			m.Completion.ResultOmitted = warifuv1.ResultOmitted_RESULT_OMITTED_UNPROTECTED
		}},
		"completion.result_sha256": {func(m *warifuv1.ReconcileItem) {
			m.Completion = success("")
			m.Completion.ResultOmitted, m.Completion.ResultSha256 = warifuv1.ResultOmitted_RESULT_OMITTED_UNPROTECTED, make([]byte, 32)
		}},
		"completion.result_omitted": {func(m *warifuv1.ReconcileItem) {
			m.Completion = success("")
			m.Completion.ResultOmitted = warifuv1.ResultOmitted_RESULT_OMITTED_SHREDDED
		}},
	} {
		for n, edit := range edits {
			good := run(fmt.Sprint(field, n), attemptA)
			res, err := r.client("shop").Reconcile(t.Context(), &warifuv1.ReconcileRequest{Items: []*warifuv1.ReconcileItem{run("e", attemptA, edit), good}})
			if err != nil {
				t.Fatal(err)
			}
			if got := res.GetResults()[0].GetError().GetInfo(); got.GetField() != "items[0]."+field || !got.GetNotApplied() {
				t.Errorf("%s %d: %v", field, n, res.GetResults()[0])
			}
			if got := res.GetResults()[1].GetReconcile().GetSettlement(); got != recorded {
				t.Errorf("%s %d: the other item: %v", field, n, res.GetResults()[1])
			}
		}
	}
	in, err := r.client("shop").Reconcile(t.Context(), &warifuv1.ReconcileRequest{})
	if info(t, err).GetField() != "items" {
		t.Errorf("%v, %v", in, err)
	}
	limit := run("limit", attemptA, func(m *warifuv1.ReconcileItem) { m.RanAt = timestamppb.New(storagetest.Start.Add(claim.SkewMax)) })
	if got := r.reconcile("shop", limit)[0].GetSettlement(); got != recorded {
		t.Errorf("at the limit: %v", got)
	}
	// A declaration that was made since refuses nothing that ran before it.
	signed := run("signed", attemptA, func(m *warifuv1.ReconcileItem) { m.Consumer = "signed" })
	unknown := run("undeclared", attemptA, func(m *warifuv1.ReconcileItem) { m.Consumer = "gone" })
	for key, item := range map[string]*warifuv1.ReconcileItem{"shop": signed, "strict": unknown} {
		if got := r.reconcile(key, item)[0].GetSettlement(); got != recorded {
			t.Errorf("%s: %v", key, got)
		}
	}
}

// TestReconcileOneEvent: runs of one event in one batch meet each other in order.
func TestReconcileOneEvent(t *testing.T) {
	t.Parallel()
	in := acme(t)
	third := uuid.NewString()
	got := in.reconcile("acme",
		run("e", attemptA), run("e", attemptB), run("other", attemptA), run("e", attemptA), run("e", third, ofContent("eight")), run("e", attemptB))
	for i, want := range []warifuv1.Settlement{recorded, ranTwice, recorded, unchanged, conflict, ranTwice} {
		if got[i].GetSettlement() != want {
			t.Errorf("item %d: %v, want %v", i, got[i].GetSettlement(), want)
		}
	}
	if n := len(in.findings(4)); n != 2 || got[1].GetFindingId() != got[5].GetFindingId() {
		t.Errorf("%d findings", n)
	}
}

// TestReconcileRaces: what somebody writes between the look and the write is
// looked at again, and decides.
func TestReconcileRaces(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		method  storagetest.Method
		between func(r *rig, event string)
		want    warifuv1.Settlement
	}{
		"claimed by another": {storagetest.InsertOrGet, func(r *rig, e string) { r.grant(request(e, attemptB)) }, mayTwice},
		"claimed by itself":  {storagetest.InsertOrGet, func(r *rig, e string) { r.grant(request(e, attemptA)) }, warifuv1.Settlement_SETTLEMENT_COMPLETED},
		"reconciled twice":   {storagetest.InsertOrGet, func(r *rig, e string) { r.reconcile("shop", run(e, attemptA)) }, recorded},
		"done by another": {storagetest.InsertOrGet, func(r *rig, e string) {
			m := request(e, attemptB)
			m.Record = success("sold")
			r.grant(m)
		}, ranTwice},
		"the horizon came": {storagetest.InsertOrGet, func(r *rig, _ string) { r.clock.Advance(claim.RetentionDefault) }, cannotTell},
		"taken over": {storagetest.Transition, func(r *rig, e string) {
			r.clock.Advance(time.Minute)
			r.grant(request(e, attemptB))
		}, mayTwice},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := setup(t)
			if row.method == storagetest.Transition {
				r.grant(request("e", attemptA))
			}
			r.failing(func(_ context.Context, c storagetest.Call) storagetest.Fault {
				if c.Method == row.method {
					r.failing(nil)
					row.between(r, "e")
				}
				return storagetest.Fault{}
			})
			if got := r.reconcile("shop", run("e", attemptA))[0].GetSettlement(); got != row.want {
				t.Errorf("%v, want %v", got, row.want)
			}
		})
	}
}

// TestReconcileUnknown: a write that nobody knows of is unknown, and is found to be
// made when it is sent again; a read that failed is known to have changed nothing.
func TestReconcileUnknown(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		method storagetest.Method
		fault  storagetest.Fault
		reason warifuv1.Reason
		again  warifuv1.Settlement
	}{
		{storagetest.InsertOrGet, storagetest.Fault{After: storage.ErrUnknown}, warifuv1.Reason_REASON_OUTCOME_UNKNOWN, unchanged},
		{storagetest.InsertOrGet, storagetest.Fault{After: context.DeadlineExceeded}, warifuv1.Reason_REASON_OUTCOME_UNKNOWN, unchanged},
		{storagetest.InsertOrGet, storagetest.Fault{Before: storage.ErrUnavailable}, warifuv1.Reason_REASON_STORE_UNAVAILABLE, recorded},
		{storagetest.InsertOrGet, storagetest.Fault{Lose: map[int]error{0: storage.ErrUnknown}}, warifuv1.Reason_REASON_OUTCOME_UNKNOWN, unchanged},
		{storagetest.Get, storagetest.Fault{Before: storage.ErrUnknown}, warifuv1.Reason_REASON_STORE_UNAVAILABLE, recorded},
	} {
		r := setup(t)
		r.failing(storagetest.FaultAt(row.method, 0, row.fault))
		res, err := r.client("shop").Reconcile(t.Context(), &warifuv1.ReconcileRequest{Items: []*warifuv1.ReconcileItem{run("e", attemptA)}})
		if err != nil {
			t.Fatal(err)
		}
		got := res.GetResults()[0].GetError().GetInfo()
		if got.GetReason() != row.reason || got.GetNotApplied() == (row.reason == warifuv1.Reason_REASON_OUTCOME_UNKNOWN) {
			t.Errorf("%v %+v: %v", row.method, row.fault, got)
		}
		if got := r.reconcile("shop", run("e", attemptA))[0].GetSettlement(); got != row.again {
			t.Errorf("%v %+v: again %v, want %v", row.method, row.fault, got, row.again)
		}
	}
}

// TestReconcileQuota: the rate of items holds for runs, and no quota of what is
// kept: what ran and is not recorded runs again.
func TestReconcileQuota(t *testing.T) {
	t.Parallel()
	r := setup(t, func(c *server.Config) {
		var err error
		if c.Quotas, err = quota.New(quota.Config{Monotonic: func() time.Duration { return 0 }}); err != nil {
			t.Fatal(err)
		}
		shop, _ := c.Directory.Table().Tenant("shop")
		shop.Limits = registry.Limits{KeysMax: 1, ItemsPerSecond: 1} // nobody has seen it yet
	})
	var full []*warifuv1.ReconcileItem // all but three of a batch
	for n := range claim.BatchItemsMax - 3 {
		full = append(full, run(fmt.Sprint(n), attemptA, suspected))
	}
	r.reconcile("shop", full...)
	res, err := r.client("shop").Reconcile(t.Context(), &warifuv1.ReconcileRequest{Items: []*warifuv1.ReconcileItem{
		run("a", attemptA), run("b", attemptA), run("c", attemptA), run("d", attemptA),
	}})
	if err != nil {
		t.Fatal(err)
	}
	for i, item := range res.GetResults() {
		over := item.GetError().GetInfo()
		if i < 3 && item.GetReconcile().GetSettlement() != recorded || i == 3 && (over.GetReason() != warifuv1.Reason_REASON_QUOTA_EXCEEDED || !over.GetNotApplied()) {
			t.Errorf("item %d: %v", i, item)
		}
	}
}

// TestReconcileApart: a run settles with the records of its own tenant alone.
func TestReconcileApart(t *testing.T) {
	t.Parallel()
	in := install(t)
	victim := in.victim()
	in.tenant("intruder", map[string][]string{"intruder": {"claim"}})
	item := run(victim.event, victim.attempt, func(m *warifuv1.ReconcileItem) { m.Consumer = victim.consumer })
	before := in.dumpTenant(4)
	for n, want := range []warifuv1.Settlement{recorded, unchanged} {
		if got := in.reconcile("intruder", item)[0]; got.GetSettlement() != want || got.GetFindingId() != "" {
			t.Errorf("%d: %v", n, got)
		}
	}
	if after := in.dumpTenant(4); after != before {
		t.Errorf("the other tenant had\n%s\nand has\n%s", before, after)
	}
	if got := in.reconcile("victim", item)[0].GetSettlement(); got != warifuv1.Settlement_SETTLEMENT_COMPLETED {
		t.Errorf("its owner: %v", got)
	}
}

// TestReconcileManyFindings: a batch of nothing but incidents is raised whole, and
// once: also where all were resolved since, and then it costs no change for each.
func TestReconcileManyFindings(t *testing.T) {
	t.Parallel()
	const n = registry.ChangeRowsMax + 3
	changes := &counting{}
	in := acme(t, func(c *server.Config) { changes.Registry, c.Platform.Registry = c.Platform.Registry, changes })
	var items []*warifuv1.ReconcileItem
	for i := range n {
		items = append(items, run(fmt.Sprint("e", i), attemptA, suspected))
	}
	first := in.reconcile("acme", items...)
	raised := in.findings(4)
	if len(raised) != n {
		t.Fatalf("%d findings", len(raised))
	}
	for i := range raised {
		raised[i].State = registry.FindingResolved
	}
	in.put(raised)
	for name, most := range map[string]int64{"resolved": 1, "and again": 1} {
		before := changes.n.Load()
		for i, got := range in.reconcile("acme", items...) {
			if got.GetFindingId() != first[i].GetFindingId() || got.GetFindingId() == "" {
				t.Fatalf("%s: item %d: %v, and before %v", name, i, got, first[i])
			}
		}
		if cost := changes.n.Load() - before; cost > most {
			t.Errorf("%s: %d changes were sent", name, cost)
		}
	}
	in.reconcile("acme", append(items[:2:2], run("new", attemptA, suspected))...)
	open := 0
	for _, f := range in.findings(4) {
		if f.State == registry.FindingOpen {
			open++
		}
	}
	if open != 1 {
		t.Errorf("one beside those that are there: %d are open", open)
	}
}

// counting counts the changes that are sent to a registry.
type counting struct {
	registry.Registry
	n atomic.Int64
}

func (c *counting) Apply(ctx context.Context, change registry.Change) (registry.Applied, error) {
	c.n.Add(1)
	return c.Registry.Apply(ctx, change)
}

// put writes findings as they are.
func (in *installation) put(all []registry.Finding) {
	in.t.Helper()
	for some := range slices.Chunk(all, registry.ChangeRowsMax) {
		c := registry.Change{ID: registry.ID(uuid.New())}
		for _, f := range some {
			c.Findings = append(c.Findings, registry.Put(f))
		}
		in.must(in.rows.Apply(in.t.Context(), c))
	}
}

// TestReconcileFull: with as many open findings as there may be nothing more is raised,
// what was is named, and what is resolved makes room.
func TestReconcileFull(t *testing.T) {
	t.Parallel()
	in := acme(t)
	const fits = 2
	var all []registry.Finding
	for range registry.PageMax - fits {
		all = append(all, registry.Finding{ID: registry.ID(uuid.New()), Tenant: 4, Kind: "quota.keys", State: registry.FindingOpen})
	}
	in.put(all)
	items := []*warifuv1.ReconcileItem{run("a", attemptA, suspected), run("b", attemptA, suspected), run("late", attemptA, suspected)}
	first := in.reconcile("acme", items[:fits]...)
	for i, got := range in.reconcile("acme", items...) {
		if got.GetSettlement() != unknownRun || (got.GetFindingId() != "") != (i < fits) || i < fits && got.GetFindingId() != first[i].GetFindingId() {
			t.Errorf("full: item %d: %v", i, got)
		}
	}
	newest := in.findings(4)[:1]
	newest[0].State = registry.FindingResolved
	in.put(newest)
	if got := in.reconcile("acme", items[fits])[0]; got.GetFindingId() == "" {
		t.Errorf("with room: %v", got)
	}
}

// TestListFindingsFilters: kinds, kinds that begin so, and consumers; pages go on
// where a filter has shown little.
func TestListFindingsFilters(t *testing.T) {
	t.Parallel()
	in, ctx := acme(t), t.Context()
	all := registry.Change{ID: registry.ID(uuid.New())}
	for n := range 40 {
		kind, consumer := "reconcile.ran_twice", "orders"
		if n%2 == 0 {
			kind = "quota.keys"
		}
		if n%10 == 3 {
			kind = "reconcile.conflict"
		}
		if n%4 == 1 {
			consumer = "billing"
		}
		all.Findings = append(all.Findings, registry.Put(registry.Finding{
			ID: registry.ID(uuid.New()), Tenant: 4, Kind: kind, State: registry.FindingOpen, Consumer: consumer,
		}))
	}
	in.must(in.rows.Apply(ctx, all))
	for _, row := range []struct {
		kind, consumer string
		want           int
	}{{"", "", 40}, {"reconcile.", "", 20}, {"reconcile.conflict", "", 4}, {"reconcile", "", 0}, {"", "billing", 10}, {"reconcile.conflict", "billing", 2}} {
		n, token := 0, ""
		for {
			res, err := in.team("acme").ListFindings(ctx, &warifuv1.ListFindingsRequest{Kind: row.kind, Consumer: row.consumer, PageSize: 9, PageToken: token})
			if err != nil {
				t.Fatal(err)
			}
			n += len(res.GetFindings())
			if token = res.GetNextPageToken(); token == "" {
				break
			}
			if n > 9 {
				continue // a token is tried on another list once
			}
			if _, err := in.team("acme").ListFindings(ctx, &warifuv1.ListFindingsRequest{Kind: row.kind + "x", PageSize: 9, PageToken: token}); err == nil {
				t.Fatal("a token of another filter is taken")
			}
		}
		if n != row.want {
			t.Errorf("kind %q, consumer %q: %d findings, want %d", row.kind, row.consumer, n, row.want)
		}
	}
}

// must demands that a change was made.
func (in *installation) must(_ registry.Applied, err error) {
	in.t.Helper()
	if err != nil {
		in.t.Fatal(err)
	}
}
