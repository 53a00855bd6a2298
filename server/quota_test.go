package server_test

import (
	"testing"
	"time"
	"uuid"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/registry"
)

// Known events still get their decision, in their position in the batch. If the
// lookup for this fails, a FAIL_OPEN consumer does not fail open.
func TestRecordQuotaRejectsOnlyNewEvents(t *testing.T) {
	t.Parallel()
	r := newTestServer(t, func(c *server.Config) {
		var err error
		if c.Quotas, err = quota.New(quota.Config{Monotonic: func() time.Duration { return 0 }}); err != nil {
			t.Fatal(err)
		}
		shop, _ := c.Directory.Table().Tenant("shop")
		shop.Limits = registry.Limits{KeysMax: 1} // safe, because the server has not started
	})
	r.mustGrant(claimRequest("a", attemptA))
	batch := func(events ...string) (got []warifuv1.Reason) {
		t.Helper()
		m := &warifuv1.BatchClaimRequest{}
		for _, e := range events {
			m.Items = append(m.Items, claimRequest(e, attemptB))
		}
		res, err := r.client("shop").BatchClaim(t.Context(), m)
		if err != nil {
			t.Fatal(err)
		}
		for i, item := range res.GetResults() {
			if c := item.GetClaim(); c != nil && (c.GetEventId() != events[i] || c.GetDecision() != warifuv1.Decision_DECISION_IN_PROGRESS) {
				t.Errorf("%s = %v, want IN_PROGRESS", events[i], c)
			}
			got = append(got, item.GetError().GetInfo().GetReason())
		}
		return got
	}
	const over, decided = warifuv1.Reason_REASON_QUOTA_EXCEEDED, warifuv1.Reason_REASON_UNSPECIFIED
	for _, row := range []struct {
		events []string
		want   []warifuv1.Reason
	}{
		{[]string{"b", "a", "c"}, []warifuv1.Reason{over, decided, over}},
		{[]string{"b", "c"}, []warifuv1.Reason{over, over}},
		{[]string{"a"}, []warifuv1.Reason{decided}},
	} {
		got := batch(row.events...)
		for i := range got {
			if got[i] != row.want[i] {
				t.Errorf("%v: %v, want %v", row.events, got, row.want)
			}
		}
	}
	r.injectFaults(failEveryCall(storage.ErrUnavailable))
	_, err := r.client("shop").Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: "open", EventId: "d", AttemptId: uuid.New().String()})
	mustFailWith(t, err, warifuv1.Reason_REASON_STORE_UNAVAILABLE)
}

// The key quota limits records. A forgotten event keeps its record, so it is not new.
func TestForgottenEventRunsAgainAtTheKeyQuota(t *testing.T) {
	t.Parallel()
	in := newInstallation(t, func(c *server.Config) {
		var err error
		if c.Quotas, err = quota.New(quota.Config{Monotonic: func() time.Duration { return 0 }}); err != nil {
			t.Fatal(err)
		}
		c.QuotaDefaults.Keys = 1
	})
	fences := in.createClaimsInDoubt("a")
	_, err := in.adminClient("resolver").ForgetClaim(t.Context(), &warifuv1.ForgetClaimRequest{
		Consumer: "orders", EventId: "a", ExpectedFence: fences["a"], ExpectedState: warifuv1.State_STATE_IN_DOUBT, Reason: "r",
	})
	if err != nil {
		t.Fatal(err)
	}
	_, err = in.client("acme").Claim(t.Context(), claimRequest("b", attemptB))
	mustFailWith(t, err, warifuv1.Reason_REASON_QUOTA_EXCEEDED)
	if res, err := in.client("acme").Claim(t.Context(), claimRequest("a", attemptB)); err != nil || res.GetGrant() == nil {
		t.Errorf("claim of the forgotten event = %v, %v, want a grant", res, err)
	}
}
