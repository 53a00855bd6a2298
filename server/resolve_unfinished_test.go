package server_test

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/quota"
)

// installWithResolver adds the tenant "acme", whose key of that name may also resolve.
func installWithResolver(t *testing.T, opts ...option) *installation {
	t.Helper()
	in := newInstallation(t, opts...)
	in.createTenant("acme", map[string][]string{"acme": {"claim", "read", "resolve", "admin:tenant"}})
	return in
}

// resolveAsDone completes a claim as an operator. Unfinished allows that for a claim that is
// not in doubt (waiting for an operator), such as a running or released one.
func (in *installation) resolveAsDone(event string, g *warifuv1.Grant, expected warifuv1.State) error {
	_, err := in.adminClient("acme").ResolveClaim(in.t.Context(), &warifuv1.ResolveClaimRequest{
		Consumer: "orders", EventId: event, ExpectedFence: g.GetFence(), ExpectedState: expected,
		Resolution: warifuv1.Resolution_RESOLUTION_COMPLETE, Completion: succeeded("by hand"), Reason: "finished", Unfinished: true,
	})
	return err
}

// unfinishedClaims creates the events "lapsed" (expired lease), "released" and "live".
func (in *installation) unfinishedClaims() map[string]*warifuv1.Grant {
	in.t.Helper()
	grants := map[string]*warifuv1.Grant{"lapsed": in.mustStart("orders", "lapsed", attemptA)}
	in.clock.Advance(time.Hour)
	grants["released"] = in.mustStart("orders", "released", attemptA)
	in.mustRelease("orders", "released", grants["released"])
	grants["live"] = in.mustStart("orders", "live", attemptA)
	return grants
}

func TestOperatorCompletesAnUnfinishedClaim(t *testing.T) {
	t.Parallel()
	const inProgress, released = warifuv1.State_STATE_IN_PROGRESS, warifuv1.State_STATE_RELEASED
	for event, want := range map[string]struct {
		state   warifuv1.State
		attempt string // the attempt's status in the history
	}{"live": {inProgress, "INTERRUPTED"}, "lapsed": {inProgress, "LEASE_EXPIRED"}, "released": {released, "RELEASED"}} {
		t.Run(event, func(t *testing.T) {
			t.Parallel()
			in, ctx := installWithResolver(t), t.Context()
			g := in.unfinishedClaims()[event]
			mustFailWith(t, in.resolveAsDone(event, g, warifuv1.State_STATE_IN_DOUBT), warifuv1.Reason_REASON_CONFLICT)
			_, err := in.adminClient("acme").ResolveClaim(ctx, &warifuv1.ResolveClaimRequest{ // an older client omits Unfinished
				Consumer: "orders", EventId: event, ExpectedFence: g.GetFence(), ExpectedState: want.state,
				Resolution: warifuv1.Resolution_RESOLUTION_COMPLETE, Completion: succeeded("by hand"), Reason: "finished",
			})
			mustFailWith(t, err, warifuv1.Reason_REASON_CONFLICT)
			for range 2 { // the second is a resend
				if err := in.resolveAsDone(event, g, want.state); err != nil {
					t.Fatal(err)
				}
			}

			late, err := in.client("acme").Complete(ctx, completeRequest(event, g, "late"))
			if late.GetAccepted() {
				t.Errorf("the worker's late completion = %v, %v, want it rejected", late, err)
			}
			duplicate, err := in.client("acme").Claim(ctx, claimRequest(event, attemptB))
			if err != nil || string(duplicate.GetResult().GetResult()) != "by hand" {
				t.Errorf("next claim = %v, %v, want the operator's result", duplicate, err)
			}
			history := in.histories("acme", &warifuv1.ExplainEventRequest{Consumer: "orders", EventId: event})
			if history != "orders 1(,,)"+want.attempt+" COMPLETE(,finished)" {
				t.Errorf("history = %s, want an attempt %s and the operator's completion", history, want.attempt)
			}
			log, err := in.tenantAdmin("acme").ListAudit(ctx, &warifuv1.ListAuditRequest{})
			audited := 0
			for _, e := range log.GetEntries() {
				if e.GetAction() == "claim.complete" {
					audited++
				}
			}
			if err != nil || audited != 1 {
				t.Errorf("%d audit entries, %v, want 1", audited, err)
			}
		})
	}
}

func TestOperatorCannotCompleteAForgottenOrExpiredClaim(t *testing.T) {
	t.Parallel()
	in := installWithResolver(t)
	grants := in.unfinishedClaims()
	in.forget("orders", "lapsed", warifuv1.State_STATE_IN_PROGRESS)
	mustFailWith(t, in.resolveAsDone("lapsed", grants["lapsed"], warifuv1.State_STATE_FORGOTTEN), warifuv1.Reason_REASON_CONFLICT)
	in.clock.Advance(72 * time.Hour) // past the retention
	mustFailWith(t, in.resolveAsDone("released", grants["released"], warifuv1.State_STATE_RELEASED), warifuv1.Reason_REASON_NOT_FOUND)
}

func TestBulkResolveCompletesOnlyClaimsInDoubt(t *testing.T) {
	t.Parallel()
	in := installWithResolver(t)
	in.unfinishedClaims()
	res, err := in.adminClient("acme").ResolveClaims(t.Context(), &warifuv1.ResolveClaimsRequest{
		Consumer: "orders", States: []warifuv1.State{warifuv1.State_STATE_IN_PROGRESS, warifuv1.State_STATE_RELEASED},
		Action: warifuv1.BulkAction_BULK_ACTION_COMPLETE, Completion: succeeded("by hand"), Reason: "all",
	})
	if err != nil || res.GetMatched() != 0 || res.GetChanged() != 0 {
		t.Errorf("ResolveClaims = %v, %v, want nothing matched", res, err)
	}
}

func TestResolvingALiveClaimFreesItsLeaseQuota(t *testing.T) {
	t.Parallel()
	in := installWithResolver(t, withQuotas(t, quota.Limits{LiveLeases: 1}))
	g := in.mustStart("orders", "first", attemptA)
	_, err := in.client("acme").Claim(t.Context(), claimRequest("second", attemptA))
	mustFailWith(t, err, warifuv1.Reason_REASON_QUOTA_EXCEEDED)
	if err := in.resolveAsDone("first", g, warifuv1.State_STATE_IN_PROGRESS); err != nil {
		t.Fatal(err)
	}
	in.mustDecide("acme", claimRequest("second", attemptA), warifuv1.Decision_DECISION_GRANTED)
}

func TestResolvingALiveClaimAnswersAWaitingOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		in := installWithResolver(t)
		g := in.mustStart("orders", "e", attemptA)
		answered := make(chan struct{})
		go func() {
			defer close(answered)
			m := claimRequest("e", attemptB)
			m.Wait = durationpb.New(10 * time.Second)
			if res, err := in.client("acme").Claim(t.Context(), m); err != nil || string(res.GetResult().GetResult()) != "by hand" {
				t.Errorf("waiting claim = %v, %v, want the operator's result", res, err)
			}
		}()
		synctest.Wait()
		start := time.Now()
		if err := in.resolveAsDone("e", g, warifuv1.State_STATE_IN_PROGRESS); err != nil {
			t.Error(err)
		}
		<-answered
		if waited := time.Since(start); waited > arbiter.PollMax {
			t.Errorf("the waiting claim returned after %v, want at most one poll interval", waited)
		}
	})
}
