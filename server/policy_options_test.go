package server_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

// If the store cannot write the extension, the claim is still a duplicate.
func TestDuplicatesExtendOnlyASlidingRetention(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	redeliver := func(consumer string, batch bool) *warifuv1.ClaimResponse {
		m := &warifuv1.ClaimRequest{Consumer: consumer, EventId: "e", AttemptId: attemptB}
		if !batch {
			res, err := r.client("shop").Claim(t.Context(), m)
			if err != nil {
				t.Fatal(err)
			}
			return res
		}
		res, err := r.client("shop").BatchClaim(t.Context(), &warifuv1.BatchClaimRequest{Items: []*warifuv1.ClaimRequest{m}})
		if err != nil || res.GetResults()[0].GetClaim() == nil {
			t.Fatalf("BatchClaim = %v, %v, want a decision", res, err)
		}
		return res.GetResults()[0].GetClaim()
	}
	start := r.clock.Now()
	for _, consumer := range []string{"sliding", "orders"} {
		r.mustGrant(&warifuv1.ClaimRequest{Consumer: consumer, EventId: "e", AttemptId: attemptA, Record: succeeded("receipt")})
	}
	r.clock.Advance(claim.RetentionDefault / 2)
	for _, batch := range []bool{false, true} {
		r.clock.Advance(claim.RetentionDefault / 8)
		if res := redeliver("sliding", batch); res.GetDecision() != warifuv1.Decision_DECISION_DUPLICATE || string(res.GetResult().GetResult()) != "receipt" ||
			!res.GetExpiresAt().AsTime().Equal(r.clock.Now().Add(claim.RetentionDefault)) {
			t.Errorf("batch %t, sliding: %v, want a DUPLICATE that expires a full retention from now", batch, res)
		}
		if res := redeliver("orders", batch); !res.GetExpiresAt().AsTime().Equal(start.Add(claim.RetentionDefault)) {
			t.Errorf("batch %t, fixed: %v, want the original expiry", batch, res)
		}
	}
	until := r.clock.Now().Add(claim.RetentionDefault)
	r.clock.Advance(claim.RetentionDefault / 2)
	r.injectFaults(func(_ context.Context, c storagetest.Call) storagetest.Fault {
		if c.Method == storagetest.Replace {
			return storagetest.Fault{Before: storage.ErrFull}
		}
		return storagetest.Fault{}
	})
	if res := redeliver("sliding", false); res.GetDecision() != warifuv1.Decision_DECISION_DUPLICATE || !res.GetExpiresAt().AsTime().Equal(until) {
		t.Errorf("with a full store: %v, want a DUPLICATE with its expiry unchanged", res)
	}
	r.injectFaults(nil)
	if res := redeliver("orders", false); res.GetDecision() == warifuv1.Decision_DECISION_DUPLICATE {
		t.Errorf("fixed retention after its expiry: %v, want no duplicate", res)
	}
}

// The consumer "forgetful" grants events whose record may have expired, and a metric
// counts them. The consumer "orders" refuses them. An event is too old from the retention
// minus SkewMax, the allowance for clock error, which is horizon - 2*SkewMax below.
func TestPolicyDecidesWhetherTooOldEventsAreGranted(t *testing.T) {
	t.Parallel()
	const series = `warifu_claims_beyond_horizon_total{consumer="declared",on_lease_loss="regrant"}`
	r := newTestServer(t)
	claimOfAge := func(consumer, event string, age time.Duration) *warifuv1.ClaimRequest {
		return &warifuv1.ClaimRequest{
			Consumer: consumer, EventId: event, AttemptId: attemptB, EventTime: timestamppb.New(r.clock.Now().Add(-age)),
		}
	}
	horizon := claim.RetentionDefault + claim.SkewMax // the age at which a record has certainly expired
	for _, row := range []struct {
		consumer string
		age      time.Duration
		want     warifuv1.Decision
		counted  float64 // the metric's increase
	}{
		{"orders", horizon - claim.SkewMax*2 - time.Microsecond, warifuv1.Decision_DECISION_GRANTED, 0},
		{"orders", horizon, warifuv1.Decision_DECISION_TOO_OLD, 0},
		{"forgetful", horizon - claim.SkewMax*2 - time.Microsecond, warifuv1.Decision_DECISION_GRANTED, 0},
		{"forgetful", horizon - claim.SkewMax*2, warifuv1.Decision_DECISION_GRANTED, 1},
		{"forgetful", 10 * horizon, warifuv1.Decision_DECISION_GRANTED, 1},
	} {
		before := metricValue(t, r, series)
		res, err := r.client("shop").Claim(t.Context(), claimOfAge(row.consumer, row.age.String(), row.age))
		if err != nil || res.GetDecision() != row.want || metricValue(t, r, series)-before != row.counted {
			t.Errorf("%s, %v old: %v, %v, counted %v; want %v, counted %v", row.consumer, row.age, res, err, metricValue(t, r, series)-before, row.want, row.counted)
		}
	}
	before := metricValue(t, r, series)
	again := claimOfAge("forgetful", "again", 10*horizon)
	again.Record = succeeded("done")
	other := proto.CloneOf(again)
	other.AttemptId = attemptA
	without := claimOfAge("forgetful", "without", 0)
	without.EventTime = nil
	res, err := r.client("shop").BatchClaim(t.Context(), &warifuv1.BatchClaimRequest{
		Items: []*warifuv1.ClaimRequest{again, other, without, claimOfAge("orders", "old", 10*horizon)},
	})
	if err != nil {
		t.Fatal(err)
	}
	want := []warifuv1.Decision{
		warifuv1.Decision_DECISION_GRANTED, warifuv1.Decision_DECISION_DUPLICATE, warifuv1.Decision_DECISION_GRANTED, warifuv1.Decision_DECISION_TOO_OLD,
	}
	for i, result := range res.GetResults() {
		if result.GetClaim().GetDecision() != want[i] {
			t.Errorf("item %d = %v, want %v", i, result, want[i])
		}
	}
	if got := metricValue(t, r, series) - before; got != 1 { // the duplicate has a record, so it does not count
		t.Errorf("a batch counts %v, want 1", got)
	}
}

// A dry run explains the consequence of each changed option.
func TestPolicyOptionsAreStoredReturnedAndPreviewed(t *testing.T) {
	t.Parallel()
	in, ctx := newInstallation(t), t.Context()
	in.createTenant("acme", map[string][]string{"admin": {"admin:tenant"}, "acme": {"claim", "read"}})
	a := in.tenantAdmin("admin")
	declared := &warifuv1.ConsumerPolicy{Sliding: true, OnTooOld: warifuv1.OnTooOld_ON_TOO_OLD_GRANT, EventTimeRequired: true}
	put := func(p *warifuv1.ConsumerPolicy, version int64, dry bool) *warifuv1.PutConsumerResponse {
		t.Helper()
		change := changeAtVersion(version)
		change.DryRun = dry
		res, err := a.PutConsumer(ctx, &warifuv1.PutConsumerRequest{Name: "orders", Policy: p, Change: change})
		if err != nil {
			t.Fatal(err)
		}
		return res
	}
	put(&warifuv1.ConsumerPolicy{}, 0, false)
	on := put(declared, 1, true).GetConsequence().GetNotes()
	put(declared, 1, false)
	off := put(&warifuv1.ConsumerPolicy{OnTooOld: warifuv1.OnTooOld_ON_TOO_OLD_REFUSE}, 2, true).GetConsequence().GetNotes()
	same := put(declared, 2, true).GetConsequence().GetNotes()
	for want, notes := range map[string][]string{
		"duplicates now extend retention": on, "granted as new and may run again": on, "without event_time are now rejected": on,
		"duplicates no longer extend": off, "are now TOO_OLD": off,
	} {
		if !slices.ContainsFunc(notes, func(n string) bool { return strings.Contains(n, want) }) {
			t.Errorf("notes %q lack %q", notes, want)
		}
	}
	if len(on) != 4 || len(off) != 3 || len(same) != 1 { // each list ends with a note about record counts
		t.Errorf("%d, %d and %d notes, want 4, 3 and 1: %q %q %q", len(on), len(off), len(same), on, off, same)
	}
	got, err := a.GetConsumer(ctx, &warifuv1.GetConsumerRequest{Name: "orders"})
	if p := got.GetConsumer().GetPolicy(); err != nil || !p.GetSliding() || p.GetOnTooOld() != warifuv1.OnTooOld_ON_TOO_OLD_GRANT || !p.GetEventTimeRequired() {
		t.Errorf("GetConsumer = %v, %v, want all three options set", got, err)
	}
	policy, err := in.client("acme").GetPolicy(ctx, &warifuv1.GetPolicyRequest{Consumer: "orders"})
	if p := policy.GetPolicy(); err != nil || !p.GetSliding() || p.GetOnTooOld() != warifuv1.OnTooOld_ON_TOO_OLD_GRANT || !p.GetEventTimeRequired() {
		t.Errorf("GetPolicy = %v, %v, want all three options set", policy, err)
	}
	policy, err = in.client("acme").GetPolicy(ctx, &warifuv1.GetPolicyRequest{Consumer: "undeclared"})
	if p := policy.GetPolicy(); err != nil || p.GetSliding() || p.GetOnTooOld() != warifuv1.OnTooOld_ON_TOO_OLD_REFUSE || p.GetEventTimeRequired() {
		t.Errorf("undeclared consumer's policy = %v, %v, want all three options off", policy, err)
	}
	_, err = a.PutConsumer(ctx, &warifuv1.PutConsumerRequest{Name: "orders", Policy: &warifuv1.ConsumerPolicy{OnTooOld: 9, RedeliveryWindow: durationpb.New(time.Hour)}, Change: changeAtVersion(2)})
	if err == nil || !strings.Contains(err.Error(), "ON_TOO_OLD_REFUSE or ON_TOO_OLD_GRANT") || errorInfo(t, err).GetField() != "policy.on_too_old" {
		t.Errorf("unknown on_too_old value = %v, want an error that lists the valid ones", err)
	}
}
