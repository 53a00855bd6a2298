package server_test

import (
	"fmt"
	"strings"
	"testing"
	"uuid"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
)

// Single and batched claims count, and resends do not. A key sees only its own
// tenant and prefix.
func TestListRepeatsCountsDecisionsPerRepeatedEvent(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	in.createTenant("acme", map[string][]string{"acme": {"claim", "read"}})
	narrow, err := in.tenantAdmin("platform").CreateKey(t.Context(), &warifuv1.CreateKeyRequest{Tenant: "acme", Scopes: []string{"claim", "read"}, ConsumerPrefix: "pay-", Change: changeAtVersion(0)})
	if err != nil {
		t.Fatal(err)
	}
	in.keys["narrow"] = narrow.GetSecret()
	list := func(key string, m *warifuv1.ListRepeatsRequest) string {
		t.Helper()
		res, err := warifuv1connect.NewOverviewServiceClient(in.connectClient(key)).ListRepeats(t.Context(), m)
		if err != nil {
			return errorInfo(t, err).GetReason().String() + " " + errorInfo(t, err).GetField()
		}
		if res.GetSince().AsTime() != in.clock.Now() {
			t.Errorf("since = %v, want now", res.GetSince().AsTime())
		}
		var all []string
		for _, r := range res.GetRepeats() {
			text := r.GetConsumer() + "/" + r.GetEventId()
			for _, c := range r.GetCounts() {
				text += fmt.Sprint(" ", c.GetDecision(), " ", c.GetCount())
			}
			if r.GetFirstTime().AsTime() != in.clock.Now() || r.GetLastTime().AsTime() != in.clock.Now() {
				t.Errorf("repeat = %v, want its first and last time to be now", r)
			}
			all = append(all, text)
		}
		return strings.Join(all, ", ")
	}
	if got := list("shop", &warifuv1.ListRepeatsRequest{}); got != "" {
		t.Errorf("repeats before any claim = %s, want none", got)
	}
	g := in.mustGrant(claimRequest("a", attemptA))
	in.mustGrant(claimRequest("a", attemptA)) // a resend
	for range 2 {
		in.mustDecide("shop", claimRequest("a", uuid.New().String()), warifuv1.Decision_DECISION_IN_PROGRESS)
	}
	in.mustComplete("a", g, succeeded("x"))
	items := []*warifuv1.ClaimRequest{}
	for _, event := range []string{"a", "a", "b", "new"} {
		items = append(items, &warifuv1.ClaimRequest{Consumer: "orders", EventId: event, AttemptId: uuid.New().String()})
	}
	in.mustGrant(claimRequest("b", attemptA))
	if _, err := in.client("shop").BatchClaim(t.Context(), &warifuv1.BatchClaimRequest{Items: items}); err != nil {
		t.Fatal(err)
	}
	in.mustDecide("acme", claimRequest("a", attemptA), warifuv1.Decision_DECISION_GRANTED)
	in.mustDecide("acme", claimRequest("a", attemptB), warifuv1.Decision_DECISION_IN_PROGRESS)
	paid := claimRequest("p", attemptA)
	paid.Consumer = "pay-out"
	in.mustDecide("narrow", paid, warifuv1.Decision_DECISION_GRANTED)
	paid.AttemptId = attemptB
	in.mustDecide("narrow", paid, warifuv1.Decision_DECISION_IN_PROGRESS)
	const a, b = "orders/a duplicate 2 in_progress 2", "orders/b in_progress 1"
	for _, row := range []struct {
		want, key string // "consumer/event" with the count of each decision, or the error; the API key
		m         *warifuv1.ListRepeatsRequest
	}{
		{a + ", " + b, "shop", &warifuv1.ListRepeatsRequest{}},
		{a, "shop", &warifuv1.ListRepeatsRequest{Limit: 1, Tenant: "shop", Consumer: "orders"}},
		{b, "read only", &warifuv1.ListRepeatsRequest{Consumer: "orders", EventId: "b"}},
		{"", "shop", &warifuv1.ListRepeatsRequest{Consumer: "orders", EventId: "new"}},
		{"orders/a in_progress 1, pay-out/p in_progress 1", "acme", &warifuv1.ListRepeatsRequest{}},
		{"pay-out/p in_progress 1", "narrow", &warifuv1.ListRepeatsRequest{}},
		{"REASON_INVALID_FIELD consumer", "narrow", &warifuv1.ListRepeatsRequest{Consumer: "orders"}},
		{"orders/a in_progress 1, pay-out/p in_progress 1", "platform", &warifuv1.ListRepeatsRequest{Tenant: "acme"}},
		{"REASON_NOT_FOUND ", "acme", &warifuv1.ListRepeatsRequest{Tenant: "shop"}},
		{"REASON_INVALID_FIELD tenant", "platform", &warifuv1.ListRepeatsRequest{}},
		{"REASON_INVALID_FIELD limit", "shop", &warifuv1.ListRepeatsRequest{Limit: 101}},
		{"REASON_INVALID_FIELD event_id", "shop", &warifuv1.ListRepeatsRequest{EventId: "a"}},
		{"REASON_INVALID_FIELD consumer", "shop", &warifuv1.ListRepeatsRequest{Consumer: "a b"}},
		{"REASON_PERMISSION_DENIED ", "claim only", &warifuv1.ListRepeatsRequest{}},
	} {
		if got := list(row.key, row.m); got != row.want {
			t.Errorf("%s, %v: %s, want %s", row.key, row.m, got, row.want)
		}
	}
}
