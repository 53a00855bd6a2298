package server_test

import (
	"testing"
	"time"
	"uuid"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/storage/registry"
)

// notStarted abandons an attempt: the client reports that its handler never started.
func notStarted(eventID, attempt string) *warifuv1.ReconcileItem {
	return &warifuv1.ReconcileItem{Consumer: "orders", EventId: eventID, AttemptId: attempt, Evidence: warifuv1.Evidence_EVIDENCE_NOT_STARTED}
}

// A client sends such reports through Reconcile. The settlement in each result is what
// the server did with the report.
func TestAbandonReleasesOnlyTheLatestUnfinishedAttempt(t *testing.T) {
	t.Parallel()
	in := installWithAcme(t)
	for _, event := range []string{"own", "other", "completed"} {
		m := &warifuv1.ClaimRequest{Consumer: "orders", EventId: event, AttemptId: attemptA, Lease: durationpb.New(time.Minute)}
		if event == "completed" {
			m.Record = succeeded("sold")
		}
		if _, err := in.client("acme").Claim(t.Context(), m); err != nil {
			t.Fatal(err)
		}
	}
	const released = warifuv1.Settlement_SETTLEMENT_RELEASED
	cases := []struct {
		item       *warifuv1.ReconcileItem
		settlement warifuv1.Settlement
		state      warifuv1.State
	}{
		{notStarted("own", attemptA), released, warifuv1.State_STATE_RELEASED},
		{unprotectedRun("unprotected", attemptB), recorded, warifuv1.State_STATE_COMPLETED}, // another kind of report in the same call
		{notStarted("own", attemptA), unchanged, warifuv1.State_STATE_RELEASED},             // a resend
		{notStarted("other", attemptB), unchanged, warifuv1.State_STATE_IN_PROGRESS},
		{notStarted("completed", attemptA), unchanged, warifuv1.State_STATE_COMPLETED},
		{notStarted("absent", attemptA), unchanged, warifuv1.State_STATE_ABSENT},
	}
	var items []*warifuv1.ReconcileItem
	for _, c := range cases {
		items = append(items, c.item)
	}
	for i, got := range in.reconcile("acme", items...) {
		if got.GetSettlement() != cases[i].settlement || got.GetState() != cases[i].state {
			t.Errorf("item %d: got %v, want %v and %v", i, got, cases[i].settlement, cases[i].state)
		}
	}
	if found := in.findings(4); len(found) != 0 { // problems recorded for an operator; acme is tenant 4
		t.Errorf("findings = %v, want none", found)
	}
	next, err := in.client("acme").Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: "orders", EventId: "own", AttemptId: uuid.New().String()})
	if next.GetGrant().GetTakeover() != warifuv1.Takeover_TAKEOVER_RELEASED {
		t.Errorf("next claim = %v, %v, want a grant after a release", next, err)
	}
}

func TestAbandonsThatChangeNothingLeaveTheRateLimitToClaims(t *testing.T) {
	t.Parallel()
	r := newTestServer(t, func(c *server.Config) {
		var err error
		if c.Quotas, err = quota.New(quota.Config{Monotonic: func() time.Duration { return 0 }}); err != nil {
			t.Fatal(err)
		}
		shop, _ := c.Directory.Table().Tenant("shop")
		shop.Limits = registry.Limits{ItemsPerSecond: 1}
	})
	var items []*warifuv1.ReconcileItem
	for range 100 {
		items = append(items, notStarted(uuid.New().String(), attemptA))
	}
	r.reconcile("shop", items...)
	if _, err := r.client("shop").Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: "orders", EventId: "new", AttemptId: attemptB}); err != nil {
		t.Errorf("claim after 100 no-op abandons = %v, want it within the rate limit", err)
	}
}
