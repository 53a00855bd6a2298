package server_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/settle"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// During an outage, a client may run a handler without a grant: an unprotected run. It reports the
// run through Reconcile afterwards. The settlement is how the run relates to the event's record.
// One that suggests a repeated or unknown effect raises a finding, for an operator to review.
const (
	recorded    = warifuv1.Settlement_SETTLEMENT_RECORDED      // there was no record, and now it is completed
	unchanged   = warifuv1.Settlement_SETTLEMENT_UNCHANGED     // the record already reflects the run
	ranTwice    = warifuv1.Settlement_SETTLEMENT_RAN_TWICE     // another attempt completed the same content
	conflict    = warifuv1.Settlement_SETTLEMENT_CONFLICT      // another attempt completed other content
	mayRunTwice = warifuv1.Settlement_SETTLEMENT_MAY_RUN_TWICE // another attempt holds the event, or one of two runs is uncertain
	cannotTell  = warifuv1.Settlement_SETTLEMENT_CANNOT_TELL   // the record may have expired
	unknownRun  = warifuv1.Settlement_SETTLEMENT_UNKNOWN_RUN   // the handler may have run, and there is no record

	evidenceRan = warifuv1.Evidence_EVIDENCE_RAN
	evidenceMay = warifuv1.Evidence_EVIDENCE_MAY_HAVE_RUN
)

// unprotectedRun reports a handler that ran at the start time, with an unknown result.
func unprotectedRun(eventID, attempt string, edits ...func(*warifuv1.ReconcileItem)) *warifuv1.ReconcileItem {
	m := &warifuv1.ReconcileItem{
		Consumer: "orders", EventId: eventID, AttemptId: attempt, Evidence: evidenceRan, RanAt: timestamppb.New(storagetest.Start),
	}
	for _, edit := range edits {
		edit(m)
	}
	return m
}

func mayHaveRun(m *warifuv1.ReconcileItem) { m.Evidence = evidenceMay }

func withRunDigest(value string) func(*warifuv1.ReconcileItem) {
	return func(m *warifuv1.ReconcileItem) {
		m.Digests = []*warifuv1.Digest{{Scheme: "raw", Value: []byte(value)}}
	}
}

// reconcile reports runs and requires a result for each.
func (r *testServer) reconcile(key string, items ...*warifuv1.ReconcileItem) []*warifuv1.ReconcileAnswer {
	r.t.Helper()
	res, err := r.client(key).Reconcile(r.t.Context(), &warifuv1.ReconcileRequest{Items: items})
	if err != nil {
		r.t.Fatal(err)
	}
	out := make([]*warifuv1.ReconcileAnswer, len(items))
	for i, item := range res.GetResults() {
		if out[i] = item.GetReconcile(); out[i] == nil || out[i].GetEventId() != items[i].GetEventId() || out[i].GetAttemptId() != items[i].GetAttemptId() {
			r.t.Fatalf("item %d = %v, want a result for its event and attempt", i, item)
		}
	}
	return out
}

// findings leaves out the list of unprotected runs.
func (in *installation) findings(tenant claim.TenantID) (found []registry.Finding) {
	in.t.Helper()
	page, err := in.registryStore.Findings(in.t.Context(), registry.FindingQuery{Scope: registry.Of(tenant), Limit: registry.PageMax})
	if err != nil {
		in.t.Fatal(err)
	}
	return slices.DeleteFunc(page.Findings, func(f registry.Finding) bool { return f.Kind == settle.KindList })
}

// installWithAcme adds the tenant "acme", whose ID is 4.
func installWithAcme(t *testing.T, opts ...option) *installation {
	t.Helper()
	in := newInstallation(t, opts...)
	if made := in.createTenant("acme", map[string][]string{"acme": {"claim", "read", "resolve", "admin:tenant"}}); made.GetId() != 4 {
		t.Fatalf("acme is tenant %d, want 4", made.GetId())
	}
	return in
}

// A resend changes nothing, and returns the same finding.
func TestReconcileClassifiesEachRunAndRaisesFindingsOnce(t *testing.T) {
	t.Parallel()
	in, ctx := installWithAcme(t), t.Context()
	c := in.client("acme")
	grant := func(event, attempt string) *warifuv1.Grant {
		res, err := c.Claim(ctx, &warifuv1.ClaimRequest{
			Consumer: "orders", EventId: event, AttemptId: attempt, Digests: []*warifuv1.Digest{{Scheme: "raw", Value: []byte("seven")}},
		})
		if err != nil || res.GetGrant() == nil {
			t.Fatalf("claim = %v, %v, want a grant", res, err)
		}
		return res.GetGrant()
	}
	for _, event := range []string{"done", "done by it"} {
		g := grant(event, attemptA)
		if _, err := c.Complete(ctx, &warifuv1.CompleteRequest{Consumer: "orders", EventId: event, AttemptId: attemptA, Fence: g.GetFence(), Completion: succeeded("sold")}); err != nil {
			t.Fatal(err)
		}
	}
	grant("granted", attemptA)
	grant("its own", attemptB)
	seven := withRunDigest("seven")
	beyondRetention := func(m *warifuv1.ReconcileItem) {
		m.RanAt = timestamppb.New(storagetest.Start.Add(-claim.RetentionDefault))
	}
	// Each line of items has its settlements on the same line of want.
	items := []*warifuv1.ReconcileItem{
		unprotectedRun("new", attemptB, seven), unprotectedRun("old", attemptB, beyondRetention), unprotectedRun("suspect", attemptB, mayHaveRun),
		unprotectedRun("done", attemptB, seven), unprotectedRun("done", attemptB, withRunDigest("eight")), unprotectedRun("done by it", attemptA, seven),
		unprotectedRun("granted", attemptB, seven), unprotectedRun("its own", attemptB, seven), unprotectedRun("done", attemptB, seven, mayHaveRun),
	}
	want := []warifuv1.Settlement{
		recorded, cannotTell, unknownRun,
		ranTwice, conflict, unchanged,
		mayRunTwice, warifuv1.Settlement_SETTLEMENT_COMPLETED, mayRunTwice,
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
	if len(found) != 6 { // every settlement but recorded, unchanged and completed
		t.Errorf("%d findings, want 6: %+v", len(found), found)
	}
	for _, f := range found {
		if f.Consumer != "orders" || f.EventID == "" || !strings.HasPrefix(f.Kind, "reconcile.") || !strings.Contains(string(f.Details), attemptB) {
			t.Errorf("finding = %+v, want a reconcile kind with its consumer, event and attempt", f)
		}
	}
	if state := first[3].GetState(); state != warifuv1.State_STATE_COMPLETED {
		t.Errorf("state of the event that ran twice = %v, want COMPLETED", state)
	}
	// One run was unchanged in the first call, and three in the resend.
	if body := in.reconciledRunMetrics(); !strings.Contains(body, `warifu_reconciled_runs_total{evidence="ran",settlement="unchanged"} 4`) {
		t.Errorf("metrics = %s, want 4 unchanged runs", body)
	}
}

func (r *testServer) reconciledRunMetrics() string {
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

// The duplicate gets the reported result, with the time of the run in its metadata.
func TestReconciledRunIsReplayedToDuplicates(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	result := func(c *warifuv1.Completion) func(*warifuv1.ReconcileItem) {
		return func(m *warifuv1.ReconcileItem) { m.Completion = c }
	}
	unprotected := warifuv1.ResultOmitted_RESULT_OMITTED_UNPROTECTED
	for name, row := range map[string]struct {
		reported *warifuv1.Completion
		want     *warifuv1.StoredResult
	}{
		"nothing known": {nil, &warifuv1.StoredResult{Outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED, ResultOmitted: unprotected}},
		"outcome known": {
			&warifuv1.Completion{Outcome: warifuv1.Outcome_OUTCOME_REJECTED, ResultOmitted: unprotected, Metadata: map[string]string{"a": "b"}},
			&warifuv1.StoredResult{Outcome: warifuv1.Outcome_OUTCOME_REJECTED, ResultOmitted: unprotected, Metadata: map[string]string{"a": "b"}},
		},
		"all known": {succeeded("sold"), &warifuv1.StoredResult{Outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED, Result: []byte("sold")}},
	} {
		if got := r.reconcile("shop", unprotectedRun(name, attemptA, result(row.reported)))[0].GetSettlement(); got != recorded {
			t.Fatalf("%s: settlement = %v, want RECORDED", name, got)
		}
		res, err := r.client("shop").Claim(t.Context(), claimRequest(name, attemptB))
		if err != nil || res.GetDecision() != warifuv1.Decision_DECISION_DUPLICATE || !res.GetAccepted() {
			t.Fatalf("%s: claim = %v, %v, want an accepted DUPLICATE", name, res, err)
		}
		got := res.GetResult()
		if got.GetOutcome() != row.want.GetOutcome() || string(got.GetResult()) != string(row.want.GetResult()) || got.GetResultOmitted() != row.want.GetResultOmitted() ||
			len(got.GetMetadata()) != len(row.want.GetMetadata())+1 || got.GetMetadata()[claim.UnprotectedSince] != storagetest.Start.UTC().Format(time.RFC3339) {
			t.Errorf("%s: result = %v, want %v and the time of the run", name, got, row.want)
		}
	}
}

func TestInvalidReconcileItemFailsAloneAndNamesItsField(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	for field, edits := range map[string][]func(*warifuv1.ReconcileItem){
		"consumer": {func(m *warifuv1.ReconcileItem) { m.Consumer = "" }},
		"event_id": {func(m *warifuv1.ReconcileItem) { m.EventId = "" }},
		"attempt_id": {
			func(m *warifuv1.ReconcileItem) { m.AttemptId = "" }, func(m *warifuv1.ReconcileItem) { m.AttemptId = uuid.Nil().String() },
		},
		"digests[0].value": {withRunDigest("")},
		"evidence":         {func(m *warifuv1.ReconcileItem) { m.Evidence = 0 }, func(m *warifuv1.ReconcileItem) { m.Evidence = 77 }},
		"ran_at": {
			func(m *warifuv1.ReconcileItem) { m.RanAt = nil }, func(m *warifuv1.ReconcileItem) { m.RanAt = &timestamppb.Timestamp{} },
			func(m *warifuv1.ReconcileItem) { m.RanAt = &timestamppb.Timestamp{Seconds: 1, Nanos: -1} },
			func(m *warifuv1.ReconcileItem) {
				m.RanAt = timestamppb.New(storagetest.Start.Add(claim.SkewMax + time.Microsecond))
			},
		},
		"completion":         {func(m *warifuv1.ReconcileItem) { mayHaveRun(m); m.Completion = succeeded("") }},
		"completion.outcome": {func(m *warifuv1.ReconcileItem) { m.Completion = &warifuv1.Completion{} }},
		"completion.result": {func(m *warifuv1.ReconcileItem) {
			m.Completion = succeeded("sold")
			m.Completion.ResultOmitted = warifuv1.ResultOmitted_RESULT_OMITTED_UNPROTECTED
		}},
		"completion.result_sha256": {func(m *warifuv1.ReconcileItem) {
			m.Completion = succeeded("")
			m.Completion.ResultOmitted, m.Completion.ResultSha256 = warifuv1.ResultOmitted_RESULT_OMITTED_UNPROTECTED, make([]byte, 32)
		}},
		"completion.result_omitted": {func(m *warifuv1.ReconcileItem) {
			m.Completion = succeeded("")
			m.Completion.ResultOmitted = warifuv1.ResultOmitted_RESULT_OMITTED_SHREDDED
		}},
	} {
		for n, edit := range edits {
			good := unprotectedRun(fmt.Sprint(field, n), attemptA)
			res, err := r.client("shop").Reconcile(t.Context(), &warifuv1.ReconcileRequest{Items: []*warifuv1.ReconcileItem{unprotectedRun("e", attemptA, edit), good}})
			if err != nil {
				t.Fatal(err)
			}
			if got := res.GetResults()[0].GetError().GetInfo(); got.GetField() != "items[0]."+field || !got.GetNotApplied() {
				t.Errorf("%s %d: item = %v, want an error for that field, not applied", field, n, res.GetResults()[0])
			}
			if got := res.GetResults()[1].GetReconcile().GetSettlement(); got != recorded {
				t.Errorf("%s %d: the valid item = %v, want RECORDED", field, n, res.GetResults()[1])
			}
		}
	}
	in, err := r.client("shop").Reconcile(t.Context(), &warifuv1.ReconcileRequest{})
	if errorInfo(t, err).GetField() != "items" {
		t.Errorf("empty request = %v, %v, want an error for items", in, err)
	}
	limit := unprotectedRun("limit", attemptA, func(m *warifuv1.ReconcileItem) { m.RanAt = timestamppb.New(storagetest.Start.Add(claim.SkewMax)) })
	if got := r.reconcile("shop", limit)[0].GetSettlement(); got != recorded {
		t.Errorf("run time at the largest tolerated clock error: %v, want RECORDED", got)
	}
	// The run has happened, so the consumer's current policy cannot reject it.
	signed := unprotectedRun("signed", attemptA, func(m *warifuv1.ReconcileItem) { m.Consumer = "signed" })
	unknown := unprotectedRun("undeclared", attemptA, func(m *warifuv1.ReconcileItem) { m.Consumer = "gone" })
	for key, item := range map[string]*warifuv1.ReconcileItem{"shop": signed, "strict": unknown} {
		if got := r.reconcile(key, item)[0].GetSettlement(); got != recorded {
			t.Errorf("%s: settlement = %v, want RECORDED", key, got)
		}
	}
}

func TestRunsOfOneEventInABatchAreReconciledInOrder(t *testing.T) {
	t.Parallel()
	in := installWithAcme(t)
	third := uuid.New().String()
	got := in.reconcile("acme",
		unprotectedRun("e", attemptA), unprotectedRun("e", attemptB), unprotectedRun("other", attemptA), unprotectedRun("e", attemptA), unprotectedRun("e", third, withRunDigest("eight")), unprotectedRun("e", attemptB))
	for i, want := range []warifuv1.Settlement{recorded, ranTwice, recorded, unchanged, conflict, ranTwice} {
		if got[i].GetSettlement() != want {
			t.Errorf("item %d: %v, want %v", i, got[i].GetSettlement(), want)
		}
	}
	if n := len(in.findings(4)); n != 2 || got[1].GetFindingId() != got[5].GetFindingId() {
		t.Errorf("%d findings, want 2, with the same one for the resent run", n)
	}
}

// Each row changes the record between Reconcile's read and its write.
func TestReconcileDecidesAgainAfterAConcurrentWrite(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		method  storagetest.Method // the store call before which between runs
		between func(r *testServer, event string)
		want    warifuv1.Settlement
	}{
		"claimed by another": {storagetest.InsertOrGet, func(r *testServer, e string) { r.mustGrant(claimRequest(e, attemptB)) }, mayRunTwice},
		"claimed by itself":  {storagetest.InsertOrGet, func(r *testServer, e string) { r.mustGrant(claimRequest(e, attemptA)) }, warifuv1.Settlement_SETTLEMENT_COMPLETED},
		"reconciled twice":   {storagetest.InsertOrGet, func(r *testServer, e string) { r.reconcile("shop", unprotectedRun(e, attemptA)) }, recorded},
		"done by another": {storagetest.InsertOrGet, func(r *testServer, e string) {
			m := claimRequest(e, attemptB)
			m.Record = succeeded("sold")
			r.mustGrant(m)
		}, ranTwice},
		"retention passed": {storagetest.InsertOrGet, func(r *testServer, _ string) { r.clock.Advance(claim.RetentionDefault) }, cannotTell},
		"taken over": {storagetest.Transition, func(r *testServer, e string) {
			r.clock.Advance(time.Minute)
			r.mustGrant(claimRequest(e, attemptB))
		}, mayRunTwice},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newTestServer(t)
			if row.method == storagetest.Transition {
				r.mustGrant(claimRequest("e", attemptA))
			}
			r.injectFaults(func(_ context.Context, c storagetest.Call) storagetest.Fault {
				if c.Method == row.method {
					r.injectFaults(nil)
					row.between(r, "e")
				}
				return storagetest.Fault{}
			})
			if got := r.reconcile("shop", unprotectedRun("e", attemptA))[0].GetSettlement(); got != row.want {
				t.Errorf("settlement = %v, want %v", got, row.want)
			}
		})
	}
}

// A write with an unknown outcome is UNCHANGED on the resend. A failed read or
// unsent write is reported as not applied, and the resend records the run.
func TestReconcileCanBeResentAfterAStoreError(t *testing.T) {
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
		r := newTestServer(t)
		r.injectFaults(storagetest.FaultAt(row.method, 0, row.fault))
		res, err := r.client("shop").Reconcile(t.Context(), &warifuv1.ReconcileRequest{Items: []*warifuv1.ReconcileItem{unprotectedRun("e", attemptA)}})
		if err != nil {
			t.Fatal(err)
		}
		got := res.GetResults()[0].GetError().GetInfo()
		if got.GetReason() != row.reason || got.GetNotApplied() == (row.reason == warifuv1.Reason_REASON_OUTCOME_UNKNOWN) {
			t.Errorf("%v %+v: error = %v, want %v", row.method, row.fault, got, row.reason)
		}
		if got := r.reconcile("shop", unprotectedRun("e", attemptA))[0].GetSettlement(); got != row.again {
			t.Errorf("%v %+v: again %v, want %v", row.method, row.fault, got, row.again)
		}
	}
}

// A run that is not recorded would run again, so the record quota must not block it.
func TestReconcileObeysTheRateLimitButNotTheRecordQuota(t *testing.T) {
	t.Parallel()
	r := newTestServer(t, func(c *server.Config) {
		var err error
		if c.Quotas, err = quota.New(quota.Config{Monotonic: func() time.Duration { return 0 }}); err != nil {
			t.Fatal(err)
		}
		shop, _ := c.Directory.Table().Tenant("shop")
		shop.Limits = registry.Limits{KeysMax: 1, ItemsPerSecond: 1} // safe, because the server has not started
	})
	var full []*warifuv1.ReconcileItem // uses all but three items of the burst
	for n := range claim.BatchItemsMax - 3 {
		full = append(full, unprotectedRun(fmt.Sprint(n), attemptA, mayHaveRun))
	}
	r.reconcile("shop", full...)
	res, err := r.client("shop").Reconcile(t.Context(), &warifuv1.ReconcileRequest{Items: []*warifuv1.ReconcileItem{
		unprotectedRun("a", attemptA), unprotectedRun("b", attemptA), unprotectedRun("c", attemptA), unprotectedRun("d", attemptA),
	}})
	if err != nil {
		t.Fatal(err)
	}
	for i, item := range res.GetResults() {
		over := item.GetError().GetInfo()
		if i < 3 && item.GetReconcile().GetSettlement() != recorded || i == 3 && (over.GetReason() != warifuv1.Reason_REASON_QUOTA_EXCEEDED || !over.GetNotApplied()) {
			t.Errorf("item %d = %v, want three RECORDED and then QUOTA_EXCEEDED", i, item)
		}
	}
}

func TestReconcileUsesOnlyItsOwnTenantsRecords(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	victim := in.createVictimTenant()
	in.createTenant("intruder", map[string][]string{"intruder": {"claim"}})
	item := unprotectedRun(victim.event, victim.attempt, func(m *warifuv1.ReconcileItem) { m.Consumer = victim.consumer })
	before := in.dumpTenant(4)
	for n, want := range []warifuv1.Settlement{recorded, unchanged} {
		if got := in.reconcile("intruder", item)[0]; got.GetSettlement() != want || got.GetFindingId() != "" {
			t.Errorf("send %d = %v, want %v without a finding", n, got, want)
		}
	}
	if after := in.dumpTenant(4); after != before {
		t.Errorf("the other tenant had\n%s\nand has\n%s", before, after)
	}
	if got := in.reconcile("victim", item)[0].GetSettlement(); got != warifuv1.Settlement_SETTLEMENT_COMPLETED {
		t.Errorf("the owner's report = %v, want COMPLETED", got)
	}
}

// The batch has more findings than one registry change can hold. A resend reopens no
// resolved finding, and costs at most one change.
func TestLargeBatchRaisesEachFindingOnce(t *testing.T) {
	t.Parallel()
	const n = registry.ChangeRowsMax + 3
	changes := &countingRegistry{}
	in := installWithAcme(t, func(c *server.Config) { changes.Registry, c.Platform.Registry = c.Platform.Registry, changes })
	var items []*warifuv1.ReconcileItem
	for i := range n {
		items = append(items, unprotectedRun(fmt.Sprint("e", i), attemptA, mayHaveRun))
	}
	first := in.reconcile("acme", items...)
	raised := in.findings(4)
	if len(raised) != n {
		t.Fatalf("%d findings, want %d", len(raised), n)
	}
	for i := range raised {
		raised[i].State = registry.FindingResolved
	}
	in.putFindings(raised)
	for name, changesMax := range map[string]int64{"resolved": 1, "and again": 1} {
		before := changes.n.Load()
		for i, got := range in.reconcile("acme", items...) {
			if got.GetFindingId() != first[i].GetFindingId() || got.GetFindingId() == "" {
				t.Fatalf("%s: item %d = %v, want the finding of the first send, %v", name, i, got, first[i])
			}
		}
		if cost := changes.n.Load() - before; cost > changesMax {
			t.Errorf("%s: %d registry changes, want at most 1", name, cost)
		}
	}
	in.reconcile("acme", append(items[:2:2], unprotectedRun("new", attemptA, mayHaveRun))...)
	open := 0
	for _, f := range in.findings(4) {
		if f.State == registry.FindingOpen {
			open++
		}
	}
	if open != 1 {
		t.Errorf("%d findings are open, want only the new one", open)
	}
}

// countingRegistry counts the changes that are sent to a registry, except for the list of unprotected runs.
type countingRegistry struct {
	registry.Registry
	n atomic.Int64
}

func (c *countingRegistry) Apply(ctx context.Context, change registry.Change) (registry.Applied, error) {
	if len(change.Findings) != 1 || change.Findings[0].Row.Kind != settle.KindList {
		c.n.Add(1)
	}
	return c.Registry.Apply(ctx, change)
}

// putFindings writes findings directly to the registry.
func (in *installation) putFindings(all []registry.Finding) {
	in.t.Helper()
	for some := range slices.Chunk(all, registry.ChangeRowsMax) {
		c := registry.Change{ID: registry.ID(uuid.New())}
		for _, f := range some {
			c.Findings = append(c.Findings, registry.Put(f))
		}
		in.mustApply(in.registryStore.Apply(in.t.Context(), c))
	}
}

// Existing findings are still returned. Resolving one frees space for another.
func TestNoFindingIsRaisedBeyondTheOpenLimit(t *testing.T) {
	t.Parallel()
	in := installWithAcme(t)
	const fits = 2
	var all []registry.Finding
	for range registry.PageMax - fits {
		all = append(all, registry.Finding{ID: registry.ID(uuid.New()), Tenant: 4, Kind: "quota.keys", State: registry.FindingOpen})
	}
	in.putFindings(all)
	items := []*warifuv1.ReconcileItem{unprotectedRun("a", attemptA, mayHaveRun), unprotectedRun("b", attemptA, mayHaveRun), unprotectedRun("late", attemptA, mayHaveRun)}
	first := in.reconcile("acme", items[:fits]...)
	for i, got := range in.reconcile("acme", items...) {
		if got.GetSettlement() != unknownRun || (got.GetFindingId() != "") != (i < fits) || i < fits && got.GetFindingId() != first[i].GetFindingId() {
			t.Errorf("at the limit: item %d = %v, want UNKNOWN_RUN, with a finding only for the first two", i, got)
		}
	}
	newest := in.findings(4)[:1]
	newest[0].State = registry.FindingResolved
	in.putFindings(newest)
	if got := in.reconcile("acme", items[fits])[0]; got.GetFindingId() == "" {
		t.Errorf("after one was resolved: %v, want a finding", got)
	}
}

// A kind that ends in a dot is a prefix.
func TestListFindingsFiltersByKindAndConsumerAcrossPages(t *testing.T) {
	t.Parallel()
	in, ctx := installWithAcme(t), t.Context()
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
	in.mustApply(in.registryStore.Apply(ctx, all))
	// Odd n have a reconcile kind (20). The conflicts are 3, 13, 23 and 33, of which 13 and 33 are billing's.
	for _, row := range []struct {
		kind, consumer string
		want           int
	}{{"", "", 40}, {"reconcile.", "", 20}, {"reconcile.conflict", "", 4}, {"reconcile", "", 0}, {"", "billing", 10}, {"reconcile.conflict", "billing", 2}} {
		n, token := 0, ""
		for {
			res, err := in.tenantAdmin("acme").ListFindings(ctx, &warifuv1.ListFindingsRequest{Kind: row.kind, Consumer: row.consumer, PageSize: 9, PageToken: token})
			if err != nil {
				t.Fatal(err)
			}
			n += len(res.GetFindings())
			if token = res.GetNextPageToken(); token == "" {
				break
			}
			if n > 9 {
				continue // only early tokens are tried with another filter
			}
			if _, err := in.tenantAdmin("acme").ListFindings(ctx, &warifuv1.ListFindingsRequest{Kind: row.kind + "x", PageSize: 9, PageToken: token}); err == nil {
				t.Fatal("a page token was accepted with another filter")
			}
		}
		if n != row.want {
			t.Errorf("kind %q, consumer %q: %d findings, want %d", row.kind, row.consumer, n, row.want)
		}
	}
}

// mustApply takes the results of Registry.Apply and requires success.
func (in *installation) mustApply(_ registry.Applied, err error) {
	in.t.Helper()
	if err != nil {
		in.t.Fatal(err)
	}
}
