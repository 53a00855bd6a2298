package server_test

import (
	"fmt"
	"slices"
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// ExplainEvent searches every tenant for the event "e". The tenant acme has 3,000 consumers, of
// which two in every 500 have that event. A call stops once it has searched 2,000 consumers.
func TestSearchOfAllTenantsFindsEachMatchOnceInBoundedPages(t *testing.T) {
	t.Parallel()
	in := installWithHistory(t)
	var want []string
	for batch := range 6 {
		req := &warifuv1.BatchClaimRequest{}
		for i := range 500 {
			item := claimBy("w", fmt.Sprintf("c%d-%03d", batch, i), "other")
			if i == 0 || i == 499 { // the ends of a page of consumers
				item.EventId, item.Record = "e", succeeded("a stored result")
				want = append(want, "acme "+item.GetConsumer())
			}
			req.Items = append(req.Items, item)
		}
		orPanic(in.client("acme").BatchClaim(t.Context(), req))
	}
	for i := range 120 {
		orPanic(in.platformAdmin("platform").CreateTenant(t.Context(), &warifuv1.CreateTenantRequest{Name: fmt.Sprint("idle-", i), Change: changeAtVersion(0)}))
	}
	in.createTenant("last", map[string][]string{"last": {"claim"}})
	in.sendClaims("last", "a", "e")
	want = append(want, "last a")

	var got []string
	req := &warifuv1.ExplainEventRequest{EventId: "e", AllTenants: true}
	for pages := 1; ; pages++ {
		res := orPanic(in.explain("platform", req))
		for _, h := range res.GetHistories() {
			got = append(got, h.GetTenant()+" "+h.GetConsumer())
			if len(h.GetRecord().GetResult().GetResult()) > 0 {
				t.Errorf("a platform admin got the result of %s", h.GetConsumer())
			}
		}
		if pages == 1 && len(got) > 10 {
			t.Errorf("one call searched more than 2,500 consumers: %v", got)
		}
		if (res.GetTenantsRemaining() == 0) != (res.GetNextPageToken() == "") {
			t.Errorf("%d tenants remain with the token %q, want a token exactly while tenants remain", res.GetTenantsRemaining(), res.GetNextPageToken())
		}
		if req.PageToken = res.GetNextPageToken(); req.GetPageToken() == "" {
			if pages < 3 {
				t.Errorf("%d calls searched 3,000 consumers and 120 tenants, want at least 3", pages)
			}
			break
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("found %v, want %v", got, want)
	}
}

func TestSearchOfAllTenantsRejectsBadInput(t *testing.T) {
	t.Parallel()
	in := installWithHistory(t)
	for _, c := range []struct {
		field string
		req   *warifuv1.ExplainEventRequest
	}{
		{"event_id", &warifuv1.ExplainEventRequest{}},
		{"all_tenants", &warifuv1.ExplainEventRequest{EventId: "e", Tenant: "acme"}},
		{"all_tenants", &warifuv1.ExplainEventRequest{EventId: "e", Consumer: "orders"}},
		{"page_token", &warifuv1.ExplainEventRequest{EventId: "e", PageToken: "orders"}},
		{"page_token", &warifuv1.ExplainEventRequest{EventId: "e", PageToken: "4/not a consumer"}},
	} {
		c.req.AllTenants = true
		if got := in.histories("platform", c.req); got != "REASON_INVALID_FIELD "+c.field {
			t.Errorf("%v: got %s, want an invalid %s", c.req, got, c.field)
		}
	}
}
