package server_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/server/quota"
)

// bookkeepingEvents returns IDs of each kind that the consumer loop writes, or wrote in 0.2.0.
func bookkeepingEvents() []string {
	hash := strings.Repeat("a0", 32)
	ids := []string{electionEvent, "warifu/crash/" + hash, "warifu/crash/" + hash + "/keyed", "warifu/crash/" + hash + "/read1x1", "warifu/reuse/" + hash[:32]}
	for n := range 20 {
		ids = append(ids, fmt.Sprint("warifu/retry/", hash, "/", n))
	}
	return ids
}

func TestListsAndBulkActionsLeaveOutBookkeepingRecords(t *testing.T) {
	t.Parallel()
	in, ctx := installWithResolver(t), t.Context()
	events := []string{"a", "warifu/crash/mine", "warifu/order", "z"}
	for _, event := range slices.Concat(events, bookkeepingEvents()) {
		in.mustStart("orders", event, attemptA)
	}
	inProgress := []warifuv1.State{warifuv1.State_STATE_IN_PROGRESS}
	list := func(m *warifuv1.ListClaimsRequest) (ids []string) {
		for range 100 {
			page := orPanic(in.adminClient("acme").ListClaims(ctx, m))
			for _, rec := range page.GetClaims() {
				ids = append(ids, rec.GetEventId())
			}
			if m.PageToken = page.GetNextPageToken(); m.GetPageToken() == "" {
				return ids
			}
		}
		t.Fatal("the list does not end")
		return nil
	}
	for _, c := range []struct {
		request *warifuv1.ListClaimsRequest
		want    []string
	}{
		{&warifuv1.ListClaimsRequest{}, events},
		{&warifuv1.ListClaimsRequest{PageSize: 1, States: inProgress}, events},
		{&warifuv1.ListClaimsRequest{PageSize: 1, Consumer: "orders", EventIdPrefix: "warifu/"}, events[1:3]},
		{&warifuv1.ListClaimsRequest{Consumer: "orders", EventIdPrefix: electionEvent}, []string{electionEvent}},
	} {
		if got := list(c.request); !slices.Equal(got, c.want) {
			t.Errorf("ListClaims(%v) = %v, want %v", c.request, got, c.want)
		}
	}
	for prefix, want := range map[string]int{"": len(events), electionEvent: 0} {
		res := orPanic(in.adminClient("acme").ResolveClaims(ctx, &warifuv1.ResolveClaimsRequest{
			Consumer: "orders", EventIdPrefix: prefix, States: inProgress, Action: warifuv1.BulkAction_BULK_ACTION_RETRY, Reason: "r",
		}))
		if int(res.GetChanged()) != want {
			t.Errorf("bulk retry with the prefix %q = %v, want %d changed", prefix, res, want)
		}
	}
	if state := in.historyOf(electionEvent).GetRecord().GetState(); state != warifuv1.State_STATE_IN_PROGRESS {
		t.Errorf("the election is %v, want it untouched", state)
	}
}

func TestCountsLeaveOutBookkeepingRecordsButQuotasDoNot(t *testing.T) {
	withTraffic(t, func(r *trafficFixture) {
		t := r.t
		r.createAcme("pay-out")
		r.countOnDemand()
		for _, event := range append(bookkeepingEvents(), "a") {
			r.mustStart("pay-out", event, attemptA)
			r.mustDecide("acme", &warifuv1.ClaimRequest{Consumer: "pay-out", EventId: event}, warifuv1.Decision_DECISION_IN_PROGRESS)
		}
		_, err := r.client("acme").Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: "pay-out", EventId: electionEvent, AttemptId: "bad"})
		mustFailWith(t, err, warifuv1.Reason_REASON_INVALID_FIELD)
		time.Sleep(time.Minute) // for every flush

		const want = "granted=1 in_progress=1; pay-out granted=1 in_progress=1"
		if got := r.trafficText("acme", &warifuv1.GetTrafficRequest{}); got != want {
			t.Errorf("traffic = %s, want %s", got, want)
		}
		usage := orPanic(r.tenantAdmin("platform").GetUsage(t.Context(), &warifuv1.GetUsageRequest{Tenant: "acme"})).GetUsage()
		leases := usage[slices.IndexFunc(usage, func(u *warifuv1.Usage) bool { return u.GetWhat() == quota.LiveLeases.String() })]
		if int(leases.GetUsed()) != len(bookkeepingEvents())+1 {
			t.Errorf("quota usage = %v, want every lease", leases)
		}
		for _, key := range []string{"acme", "narrow", "platform"} {
			overview := orPanic(warifuv1connect.NewOverviewServiceClient(r.connectClient(key)).GetOverview(t.Context(), &warifuv1.GetOverviewRequest{}))
			if n := overview.GetStanding().GetLiveLeases(); n != 1 {
				t.Errorf("the overview of %s has %d live leases, want 1", key, n)
			}
		}
	}, withQuotas(t, quota.Limits{}))
}
