package server_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"
	"uuid"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

const decisionDeferred = warifuv1.Decision_DECISION_DEFERRED

// claimWithGate claims the event "e" of "orders" with a new attempt, and requires the decision. gate may be nil.
func (r *testServer) claimWithGate(key string, gate *warifuv1.Gate, want warifuv1.Decision) *warifuv1.ClaimResponse {
	r.t.Helper()
	m := claimRequest("e", uuid.New().String())
	m.Gate = gate
	res, err := r.client(key).Claim(r.t.Context(), m)
	if err != nil || res.GetDecision() != want || res.GetAccepted() {
		r.t.Fatalf("claim with the gate %v = %v, %v; want %v", gate, res, err, want)
	}
	return res
}

func saveItem(g *warifuv1.Grant, failure *warifuv1.Failure) *warifuv1.SaveItem {
	return &warifuv1.SaveItem{Consumer: "orders", EventId: "e", AttemptId: g.GetAttemptId(), Fence: g.GetFence(), Failure: failure}
}

func (r *testServer) save(key string, item *warifuv1.SaveItem) *warifuv1.SaveResult {
	r.t.Helper()
	res, err := r.client(key).Save(r.t.Context(), &warifuv1.SaveRequest{Items: []*warifuv1.SaveItem{item}})
	if err != nil || res.GetProtocolVersion() != 1 {
		r.t.Fatalf("Save = %v, %v", res, err)
	}
	return res.GetResults()[0]
}

func (r *testServer) mustSave(key string, item *warifuv1.SaveItem, state warifuv1.State) {
	r.t.Helper()
	want := &warifuv1.SaveAnswer{Status: warifuv1.Status_STATUS_OK, State: state, Consumer: item.GetConsumer(), EventId: item.GetEventId()}
	if got := r.save(key, item); !proto.Equal(got.GetSave(), want) {
		r.t.Fatalf("Save = %v, want %v", got, want)
	}
}

func retryInAnHour() *warifuv1.Failure {
	return &warifuv1.Failure{DueIn: durationpb.New(time.Hour), Note: []byte("try 1"), Release: true}
}

func wantProgress(t *testing.T, res *warifuv1.ClaimResponse, want *warifuv1.Progress) {
	t.Helper()
	if !proto.Equal(res.GetProgress(), want) {
		t.Errorf("progress = %v, want %v", res.GetProgress(), want)
	}
}

func TestCrashesGrowAcrossGatedTakeovers(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	wantProgress(t, r.claimWithGate("shop", &warifuv1.Gate{}, decisionGranted), nil)
	age := durationpb.New(time.Second)
	var last *warifuv1.ClaimResponse
	for crashes := uint32(1); crashes <= 3; crashes++ {
		r.clock.Advance(claim.LeaseDefault + time.Second)
		for range 2 { // a deferred claim leaves the evidence in place
			res := r.claimWithGate("shop", &warifuv1.Gate{CrashesMax: crashes - 1}, decisionDeferred)
			wantProgress(t, res, &warifuv1.Progress{Crashes: crashes, Attempt: crashes, Age: age})
		}
		last = r.claimWithGate("shop", &warifuv1.Gate{CrashesMax: crashes}, decisionGranted)
		wantProgress(t, last, &warifuv1.Progress{Crashes: crashes, Attempt: crashes + 1, Age: age})
	}
	r.mustSave("shop", saveItem(last.GetGrant(), &warifuv1.Failure{Release: true}), warifuv1.State_STATE_RELEASED)
	wantProgress(t, r.claimWithGate("shop", &warifuv1.Gate{}, decisionGranted), &warifuv1.Progress{Attempt: 5, Age: durationpb.New(0)})
}

func TestGatedClaimIsDeferredUntilTheRunIsDue(t *testing.T) {
	t.Parallel()
	r, gate := newTestServer(t), &warifuv1.Gate{}
	failure := saveItem(r.claimWithGate("shop", gate, decisionGranted).GetGrant(), retryInAnHour())
	r.mustSave("shop", failure, warifuv1.State_STATE_RELEASED)
	r.clock.Advance(20 * time.Minute)
	r.mustSave("shop", failure, warifuv1.State_STATE_RELEASED) // a resend does not postpone the run

	res, left := r.claimWithGate("shop", gate, decisionDeferred), durationpb.New(40*time.Minute)
	wantProgress(t, res, &warifuv1.Progress{Attempt: 1, Age: durationpb.New(20 * time.Minute), DueIn: left, Note: []byte("try 1")})
	if !proto.Equal(res.GetRetryAfter(), left) || res.GetGrant() != nil {
		t.Errorf("got %v, want retry_after %v and no grant", res, left)
	}
	r.clock.Advance(40 * time.Minute)
	wantProgress(t, r.claimWithGate("shop", gate, decisionGranted), &warifuv1.Progress{Attempt: 2, Age: durationpb.New(time.Hour), Note: []byte("try 1")})
	if got := r.save("shop", failure); got.GetSave().GetStatus() != warifuv1.Status_STATUS_STALE {
		t.Errorf("a save after the next grant = %v, want STALE", got)
	}
}

func TestFailureWithoutAReleaseKeepsTheLeaseAndIsNoCrash(t *testing.T) {
	t.Parallel()
	r, gate := newTestServer(t), &warifuv1.Gate{}
	r.mustSave("shop", saveItem(r.claimWithGate("shop", gate, decisionGranted).GetGrant(), &warifuv1.Failure{}), warifuv1.State_STATE_IN_PROGRESS)
	r.claimWithGate("shop", gate, decisionInProgress)
	r.clock.Advance(claim.LeaseDefault)
	r.claimWithGate("shop", gate, decisionGranted)
	if got := metricValue(t, r, `warifu_transitions_total{kind="save",status="ok"}`); got != 1 {
		t.Errorf("%v saves were counted, want 1", got)
	}
}

func TestEventThatWasGivenUpRunsOnlyAfterARestart(t *testing.T) {
	t.Parallel()
	r, gate := newTestServer(t), &warifuv1.Gate{}
	g := r.claimWithGate("shop", gate, decisionGranted).GetGrant()
	r.mustSave("shop", saveItem(g, &warifuv1.Failure{GiveUp: true, Release: true}), warifuv1.State_STATE_RELEASED)
	if res := r.claimWithGate("shop", gate, decisionDeferred); !res.GetProgress().GetGivenUp() || res.GetRetryAfter() != nil {
		t.Errorf("got %v, want given_up and no retry_after", res)
	}
	r.claimWithGate("shop", &warifuv1.Gate{Restart: true, ExpectedAttempt: 2}, decisionDeferred)
	wantProgress(t, r.claimWithGate("shop", &warifuv1.Gate{Restart: true, ExpectedAttempt: 1}, decisionGranted), nil)
}

// Clients of release 0.2.0 send no gate, and do not know DEFERRED.
func TestClaimWithoutAGateIgnoresProgress(t *testing.T) {
	t.Parallel()
	for _, failure := range []*warifuv1.Failure{retryInAnHour(), {GiveUp: true, Release: true}} {
		r := newTestServer(t)
		r.mustSave("shop", saveItem(r.claimWithGate("shop", &warifuv1.Gate{}, decisionGranted).GetGrant(), failure), warifuv1.State_STATE_RELEASED)
		r.claimWithGate("shop", nil, decisionGranted)
		r.clock.Advance(claim.LeaseDefault)
		r.mustComplete("e", r.claimWithGate("shop", nil, decisionGranted).GetGrant(), succeeded("done"))
		res, err := r.client("shop").Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: "orders", EventId: "e", Gate: &warifuv1.Gate{}})
		if err != nil || res.GetDecision() != decisionDuplicate || res.GetProgress() != nil {
			t.Errorf("got %v, %v; want DUPLICATE without progress", res, err)
		}
	}
}

func TestItemsOfABatchKeepTheirOwnGates(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	r.claimWithGate("shop", nil, decisionGranted)
	r.clock.Advance(claim.LeaseDefault)
	r.claimWithGate("shop", &warifuv1.Gate{CrashesMax: 1}, decisionGranted)
	r.clock.Advance(claim.LeaseDefault)
	m := &warifuv1.BatchClaimRequest{}
	for _, crashesMax := range []uint32{1, 1, 0, 2, 1} {
		m.Items = append(m.Items, &warifuv1.ClaimRequest{Consumer: "orders", EventId: "e", Gate: &warifuv1.Gate{CrashesMax: crashesMax}})
	}
	res, err := r.client("shop").BatchClaim(t.Context(), m)
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []warifuv1.Decision{decisionDeferred, decisionDeferred, decisionDeferred, decisionGranted, decisionInProgress} {
		if got := res.GetResults()[i]; got.GetClaim().GetDecision() != want {
			t.Errorf("item %d = %v, want %v", i, got, want)
		}
	}
}

func TestDeferredClaimsWriteNothingAndHaveTheirOwnCounter(t *testing.T) {
	t.Parallel()
	r, gate := newTestServer(t), &warifuv1.Gate{}
	r.mustSave("shop", saveItem(r.claimWithGate("shop", gate, decisionGranted).GetGrant(), retryInAnHour()), warifuv1.State_STATE_RELEASED)
	r.store.Reset()
	for range 3 {
		r.claimWithGate("shop", gate, decisionDeferred)
	}
	if writes := r.store.Calls(storagetest.Replace) + r.store.Calls(storagetest.Transition); writes != 0 {
		t.Errorf("%d writes, want none", writes)
	}
	for decision, want := range map[string]float64{"deferred": 3, "granted": 1, "duplicate": 0, "quota_exceeded": 0} {
		if got := metricValue(t, r, fmt.Sprintf(`warifu_claims_total{consumer="declared",decision=%q,on_lease_loss="regrant"}`, decision)); got != want {
			t.Errorf("%s: counted %v, want %v", decision, got, want)
		}
	}
	if got := metricValue(t, r, `warifu_transitions_total{kind="release",status="ok"}`); got != 1 {
		t.Errorf("%v releases were counted, want the save", got)
	}
}

func TestInvalidSaveFailsAloneAndNamesItsField(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	g := r.claimWithGate("shop", nil, decisionGranted).GetGrant()
	const longest = 400 * 24 * time.Hour
	valid := saveItem(g, &warifuv1.Failure{DueIn: durationpb.New(longest), Note: make([]byte, claim.NoteBytesMax)})
	for _, row := range []struct {
		field string
		item  *warifuv1.SaveItem
	}{
		{"failure", saveItem(g, nil)},
		{"failure.note", saveItem(g, &warifuv1.Failure{Note: make([]byte, claim.NoteBytesMax+1)})},
		{"failure.due_in", saveItem(g, &warifuv1.Failure{DueIn: durationpb.New(-1)})},
		{"failure.due_in", saveItem(g, &warifuv1.Failure{DueIn: durationpb.New(longest + 1)})},
		{"failure.due_in", saveItem(g, &warifuv1.Failure{DueIn: &durationpb.Duration{Seconds: 1, Nanos: -1}})},
		{"fence", saveItem(&warifuv1.Grant{AttemptId: attemptA}, retryInAnHour())},
		{"attempt_id", saveItem(&warifuv1.Grant{Fence: 1}, retryInAnHour())},
	} {
		res, err := r.client("shop").Save(t.Context(), &warifuv1.SaveRequest{Items: []*warifuv1.SaveItem{valid, row.item}})
		if err != nil || res.GetResults()[0].GetSave().GetStatus() != warifuv1.Status_STATUS_OK {
			t.Fatalf("%s: got %v, %v; want the valid item saved", row.field, res, err)
		}
		info := res.GetResults()[1].GetError().GetInfo()
		if info.GetReason() != warifuv1.Reason_REASON_INVALID_FIELD || info.GetField() != "items[1]."+row.field || info.GetLimit() == "" || !info.GetNotApplied() {
			t.Errorf("got %v, want INVALID_FIELD for %s with its limit", info, row.field)
		}
	}
	for _, n := range []int{0, claim.BatchItemsMax + 1} {
		_, err := r.client("shop").Save(t.Context(), &warifuv1.SaveRequest{Items: make([]*warifuv1.SaveItem, n)})
		if info := errorInfo(t, err); info.GetReason() != warifuv1.Reason_REASON_INVALID_FIELD || info.GetField() != "items" || info.GetLimit() == "" {
			t.Errorf("%d items: got %v, want INVALID_FIELD for items with its limit", n, info)
		}
	}
}

func TestFailedSaveSaysWhetherItMayBeApplied(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		fault  storagetest.Fault
		reason warifuv1.Reason
		stored bool
	}{
		{storagetest.Fault{Before: storage.ErrUnavailable}, warifuv1.Reason_REASON_STORE_UNAVAILABLE, false},
		{storagetest.Fault{Withhold: map[int]error{0: storage.ErrFull}}, warifuv1.Reason_REASON_STORE_FULL, false},
		{storagetest.Fault{After: storage.ErrUnknown}, warifuv1.Reason_REASON_OUTCOME_UNKNOWN, true},
	} {
		r := newTestServer(t)
		item := saveItem(r.claimWithGate("shop", nil, decisionGranted).GetGrant(), retryInAnHour())
		r.injectFaults(failMethod(storagetest.Replace, func(context.Context, storagetest.Call) storagetest.Fault { return row.fault }))
		if info := r.save("shop", item).GetError().GetInfo(); info.GetReason() != row.reason || info.GetNotApplied() == row.stored {
			t.Errorf("got %v, want %v with not_applied = %v", info, row.reason, !row.stored)
		}
		r.injectFaults(nil)
		r.claimWithGate("shop", &warifuv1.Gate{}, map[bool]warifuv1.Decision{false: decisionInProgress, true: decisionDeferred}[row.stored])
		r.mustSave("shop", item, warifuv1.State_STATE_RELEASED)
	}
}

func TestSaveIsAdmittedOverTheQuotasAndItsReleaseFreesALease(t *testing.T) {
	t.Parallel()
	for name, limits := range map[string]registry.Limits{"leases": {LiveLeasesMax: 1}, "rate": {ItemsPerSecond: 1}} {
		r := newTestServer(t, func(c *server.Config) {
			c.Quotas = orPanic(quota.New(quota.Config{Monotonic: func() time.Duration { return 0 }}))
			shop, _ := c.Directory.Table().Tenant("shop")
			shop.Limits = limits // safe, because the server has not started
		})
		g := r.claimWithGate("shop", nil, decisionGranted).GetGrant()
		var err error
		for i := 0; err == nil && i < 2*claim.BatchItemsMax; i++ {
			_, err = r.client("shop").Claim(t.Context(), claimRequest(fmt.Sprint(i), attemptA))
		}
		mustFailWith(t, err, warifuv1.Reason_REASON_QUOTA_EXCEEDED)
		r.mustSave("shop", saveItem(g, retryInAnHour()), warifuv1.State_STATE_RELEASED)
		if name == "leases" {
			r.mustGrant(claimRequest("next", attemptA))
			r.claimWithGate("shop", &warifuv1.Gate{}, decisionDeferred) // it needs no lease
		}
	}
}

func TestSaveReachesItsGrantThroughARemovedAlias(t *testing.T) {
	t.Parallel()
	r := newAliasFixture(t)
	r.mustRename("old", "new")
	item := saveItem(r.claim("acme", "new", "e", decisionGranted), retryInAnHour())
	item.Consumer = "new"
	r.mustRemoveAlias("new")
	r.mustSave("acme", item, warifuv1.State_STATE_RELEASED)
	_, body := r.post("acme", "Claim", `{"consumer":"old","eventId":"e","attemptId":"`+attemptB+`","gate":{}}`)
	if !strings.Contains(body, "DECISION_DEFERRED") {
		t.Errorf("got %s, want DEFERRED under the consumer's own name", body)
	}
}
