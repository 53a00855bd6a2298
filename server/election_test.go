package server_test

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/storage/claim"
)

// electionEvent has the reserved form of the IDs with which workers elect an active instance.
var electionEvent = "warifu/crash/" + strings.Repeat("a0", 32) + "/active"

// extendForDays renews a grant every 12 hours, and reports whether every renewal got its full lease.
func (in *installation) extendForDays(days int, event string, g *warifuv1.Grant) bool {
	in.t.Helper()
	for range 2 * days {
		res, err := in.client("acme").Extend(in.t.Context(), &warifuv1.ExtendRequest{Items: []*warifuv1.ExtendItem{{
			Consumer: "orders", EventId: event, AttemptId: g.GetAttemptId(), Fence: g.GetFence(), Lease: durationpb.New(claim.LeaseMax),
		}}})
		if err != nil {
			in.t.Fatal(err)
		}
		if res.GetResults()[0].GetExtend().GetLeaseRemaining().AsDuration() != claim.LeaseMax {
			return false
		}
		in.clock.Advance(12 * time.Hour)
	}
	return true
}

// The policy's hold_max limits how long renewals can keep one grant. It does not apply to
// an election, whose winner may stay active for weeks.
func TestElectionLeaseOutlastsHoldMax(t *testing.T) {
	t.Parallel()
	in := installWithResolver(t)
	if in.extendForDays(2, "order", in.mustStart("orders", "order", attemptA)) {
		t.Error("an ordinary grant outlasted hold_max")
	}
	for _, attempt := range []string{attemptA, attemptB} {
		g := in.mustStart("orders", electionEvent, attempt)
		if !in.extendForDays(21, electionEvent, g) {
			t.Fatalf("the lease of attempt %d was capped", g.GetAttempt())
		}
		in.mustRelease("orders", electionEvent, g)
	}
}

// A standby claims the election's event again and again. That must count neither as a late
// redelivery nor as a repeated event.
func TestElectionClaimsAreNotRedeliveries(t *testing.T) {
	t.Parallel()
	in := installWithResolver(t)
	g := in.mustStart("orders", electionEvent, attemptA)
	in.extendForDays(7, electionEvent, g)
	in.mustDecide("acme", claimRequest(electionEvent, attemptB), warifuv1.Decision_DECISION_IN_PROGRESS)
	if err := in.resolveAsDone(electionEvent, g, warifuv1.State_STATE_IN_PROGRESS); err != nil {
		t.Fatal(err)
	}
	in.mustDecide("acme", claimRequest(electionEvent, attemptB), warifuv1.Decision_DECISION_DUPLICATE)

	if !strings.Contains(in.metricsText(), "\nwarifu_redelivery_late_total 0\n") {
		t.Error("a standby's claim counts as a late redelivery")
	}
	res, err := warifuv1connect.NewOverviewServiceClient(in.connectClient("acme")).ListRepeats(t.Context(), &warifuv1.ListRepeatsRequest{})
	if err != nil || len(res.GetRepeats()) != 0 {
		t.Errorf("repeated events = %v, %v, want none", res, err)
	}
}
