package server_test

import (
	"fmt"
	"testing"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// installWithHold adds the HOLD consumer "orders" to the tenant "acme".
func installWithHold(t *testing.T) *installation {
	t.Helper()
	in := installWithResolver(t)
	orPanic(in.tenantAdmin("acme").PutConsumer(t.Context(), &warifuv1.PutConsumerRequest{
		Name: "orders", Policy: &warifuv1.ConsumerPolicy{OnLeaseLoss: warifuv1.OnLeaseLoss_ON_LEASE_LOSS_HOLD}, Change: changeAtVersion(0),
	}))
	return in
}

// leaveInDoubt starts the events PREFIX-0 to PREFIX-(n-1), and lets their leases expire.
func (in *installation) leaveInDoubt(prefix string, n int, attempt string) {
	in.t.Helper()
	for i := range n {
		in.mustStart("orders", fmt.Sprint(prefix, "-", i), attempt)
	}
	in.clock.Advance(time.Hour)
}

func (in *installation) countInDoubt() []*warifuv1.ClaimVersion {
	return orPanic(in.adminClient("acme").ResolveClaims(in.t.Context(), &warifuv1.ResolveClaimsRequest{
		Consumer: "orders", States: []warifuv1.State{warifuv1.State_STATE_IN_DOUBT}, Action: warifuv1.BulkAction_BULK_ACTION_RETRY, DryRun: true,
	})).GetClaims()
}

func TestBulkActionChangesOnlyTheConfirmedClaims(t *testing.T) {
	t.Parallel()
	for action, completion := range map[warifuv1.BulkAction]*warifuv1.Completion{
		warifuv1.BulkAction_BULK_ACTION_RETRY: nil, warifuv1.BulkAction_BULK_ACTION_FORGET: nil, warifuv1.BulkAction_BULK_ACTION_COMPLETE: succeeded("by hand"),
	} {
		t.Run(action.String(), func(t *testing.T) {
			t.Parallel()
			in, ctx := installWithHold(t), t.Context()
			in.leaveInDoubt("counted", 14, attemptA)
			confirmed := in.countInDoubt()

			// While the reason is typed, 5 more go into doubt, and counted-0 is in doubt again after a retry.
			orPanic(in.adminClient("acme").ResolveClaims(ctx, &warifuv1.ResolveClaimsRequest{
				Consumer: "orders", Claims: confirmed[:1], Action: warifuv1.BulkAction_BULK_ACTION_RETRY, Reason: "a colleague",
			}))
			in.mustStart("orders", confirmed[0].GetEventId(), attemptB)
			in.leaveInDoubt("later", 5, attemptA)

			for range 2 { // the second is a resend
				res, err := in.adminClient("acme").ResolveClaims(ctx, &warifuv1.ResolveClaimsRequest{
					Consumer: "orders", Claims: confirmed, Action: action, Completion: completion, Reason: "checked",
				})
				if err != nil || res.GetChanged() != 13 || res.GetMovedOn() != 1 {
					t.Fatalf("ResolveClaims = %v, %v, want 13 changed and 1 moved on", res, err)
				}
			}
			if left := in.countInDoubt(); len(left) != 6 {
				t.Errorf("in doubt = %v, want the 6 that nobody confirmed", left)
			}
		})
	}
}

func TestBulkActionSkipsAConfirmedClaimWhoseStateHasChanged(t *testing.T) {
	t.Parallel()
	in := installWithHold(t)
	g := in.mustStart("orders", "late", attemptA)
	in.clock.Advance(time.Hour)
	confirmed := in.countInDoubt()
	in.mustFinish("orders", "late", g)
	res, err := in.adminClient("acme").ResolveClaims(t.Context(), &warifuv1.ResolveClaimsRequest{
		Consumer: "orders", Claims: confirmed, Action: warifuv1.BulkAction_BULK_ACTION_FORGET, Reason: "checked",
	})
	if err != nil || res.GetChanged() != 0 || res.GetMovedOn() != 1 {
		t.Errorf("ResolveClaims = %v, %v, want the completed claim skipped", res, err)
	}
}

func TestBulkActionRejectsAnInvalidListOfClaims(t *testing.T) {
	t.Parallel()
	in := installWithHold(t)
	in.leaveInDoubt("e", 1, attemptA)
	one := in.countInDoubt()
	var tooMany []*warifuv1.ClaimVersion
	for i := range 101 {
		tooMany = append(tooMany, &warifuv1.ClaimVersion{EventId: fmt.Sprint("e-", i), Fence: one[0].GetFence(), State: one[0].GetState()})
	}
	for name, m := range map[string]*warifuv1.ResolveClaimsRequest{
		"empty":       {},
		"with filter": {Claims: one, States: []warifuv1.State{warifuv1.State_STATE_IN_DOUBT}},
		"dry run":     {Claims: one, DryRun: true},
		"twice":       {Claims: []*warifuv1.ClaimVersion{one[0], one[0]}},
		"no fence":    {Claims: []*warifuv1.ClaimVersion{{EventId: "e-0", State: one[0].GetState()}}},
		"no state":    {Claims: []*warifuv1.ClaimVersion{{EventId: "e-0", Fence: one[0].GetFence()}}},
		"too many":    {Claims: tooMany},
	} {
		m.Consumer, m.Action, m.Reason = "orders", warifuv1.BulkAction_BULK_ACTION_RETRY, name
		_, err := in.adminClient("acme").ResolveClaims(t.Context(), m)
		mustFailWith(t, err, warifuv1.Reason_REASON_INVALID_FIELD)
	}
	res, err := in.adminClient("acme").ResolveClaims(t.Context(), &warifuv1.ResolveClaimsRequest{
		Consumer: "orders", Claims: tooMany[:100], Action: warifuv1.BulkAction_BULK_ACTION_RETRY, Reason: "at the limit",
	})
	if err != nil || res.GetChanged() != 1 || res.GetMovedOn() != 99 {
		t.Errorf("ResolveClaims = %v, %v, want 1 changed and 99 absent claims skipped", res, err)
	}
}
