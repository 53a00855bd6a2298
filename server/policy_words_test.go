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

// TestSliding: duplicates, alone and in batches, extend what is remembered for
// a consumer that slides, and for no other; a store that cannot write it leaves
// them duplicates.
func TestSliding(t *testing.T) {
	t.Parallel()
	r := setup(t)
	ask := func(consumer string, batch bool) *warifuv1.ClaimResponse {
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
			t.Fatal(res, err)
		}
		return res.GetResults()[0].GetClaim()
	}
	began := r.clock.Now()
	for _, consumer := range []string{"sliding", "orders"} {
		r.grant(&warifuv1.ClaimRequest{Consumer: consumer, EventId: "e", AttemptId: attemptA, Record: success("receipt")})
	}
	r.clock.Advance(claim.RetentionDefault / 2)
	for _, batch := range []bool{false, true} {
		r.clock.Advance(claim.RetentionDefault / 8)
		if res := ask("sliding", batch); res.GetDecision() != warifuv1.Decision_DECISION_DUPLICATE || string(res.GetResult().GetResult()) != "receipt" ||
			!res.GetExpiresAt().AsTime().Equal(r.clock.Now().Add(claim.RetentionDefault)) {
			t.Errorf("batch %t, sliding: %v", batch, res)
		}
		if res := ask("orders", batch); !res.GetExpiresAt().AsTime().Equal(began.Add(claim.RetentionDefault)) {
			t.Errorf("batch %t, fixed: %v", batch, res)
		}
	}
	until := r.clock.Now().Add(claim.RetentionDefault)
	r.clock.Advance(claim.RetentionDefault / 2)
	r.failing(func(_ context.Context, c storagetest.Call) storagetest.Fault {
		if c.Method == storagetest.Replace {
			return storagetest.Fault{Before: storage.ErrFull}
		}
		return storagetest.Fault{}
	})
	if res := ask("sliding", false); res.GetDecision() != warifuv1.Decision_DECISION_DUPLICATE || !res.GetExpiresAt().AsTime().Equal(until) {
		t.Errorf("the store is full: %v", res)
	}
	r.failing(nil)
	if res := ask("orders", false); res.GetDecision() == warifuv1.Decision_DECISION_DUPLICATE {
		t.Errorf("a consumer that does not slide still knows: %v", res)
	}
}

// TestOnTooOld: what may have been forgotten is refused, or granted and
// counted, by the consumer's policy.
func TestOnTooOld(t *testing.T) {
	t.Parallel()
	const series = `warifu_claims_beyond_horizon_total{consumer="declared",on_lease_loss="regrant"}`
	r := setup(t)
	ask := func(consumer, event string, age time.Duration) *warifuv1.ClaimRequest {
		return &warifuv1.ClaimRequest{
			Consumer: consumer, EventId: event, AttemptId: attemptB, EventTime: timestamppb.New(r.clock.Now().Add(-age)),
		}
	}
	horizon := claim.RetentionDefault + claim.SkewMax // from which age on
	for _, row := range []struct {
		consumer string
		age      time.Duration
		want     warifuv1.Decision
		counted  float64
	}{
		{"orders", horizon - claim.SkewMax*2 - time.Microsecond, warifuv1.Decision_DECISION_GRANTED, 0},
		{"orders", horizon, warifuv1.Decision_DECISION_TOO_OLD, 0},
		{"forgetful", horizon - claim.SkewMax*2 - time.Microsecond, warifuv1.Decision_DECISION_GRANTED, 0},
		{"forgetful", horizon - claim.SkewMax*2, warifuv1.Decision_DECISION_GRANTED, 1},
		{"forgetful", 10 * horizon, warifuv1.Decision_DECISION_GRANTED, 1},
	} {
		before := metric(t, r, series)
		res, err := r.client("shop").Claim(t.Context(), ask(row.consumer, row.age.String(), row.age))
		if err != nil || res.GetDecision() != row.want || metric(t, r, series)-before != row.counted {
			t.Errorf("%s, %v old: %v, %v, counted %v", row.consumer, row.age, res, err, metric(t, r, series)-before)
		}
	}
	before := metric(t, r, series)
	again := ask("forgetful", "again", 10*horizon)
	again.Record = success("done")
	other := proto.CloneOf(again)
	other.AttemptId = attemptA
	without := ask("forgetful", "without", 0)
	without.EventTime = nil
	res, err := r.client("shop").BatchClaim(t.Context(), &warifuv1.BatchClaimRequest{
		Items: []*warifuv1.ClaimRequest{again, other, without, ask("orders", "old", 10*horizon)},
	})
	if err != nil {
		t.Fatal(err)
	}
	want := []warifuv1.Decision{
		warifuv1.Decision_DECISION_GRANTED, warifuv1.Decision_DECISION_DUPLICATE, warifuv1.Decision_DECISION_GRANTED, warifuv1.Decision_DECISION_TOO_OLD,
	}
	for i, result := range res.GetResults() {
		if result.GetClaim().GetDecision() != want[i] {
			t.Errorf("item %d: %v", i, result)
		}
	}
	if got := metric(t, r, series) - before; got != 1 { // a duplicate is known
		t.Errorf("a batch counts %v, want 1", got)
	}
}

// TestPolicyWordsArePut: what is declared is what GetConsumer and GetPolicy
// show, and a change says what it means before it is made.
func TestPolicyWordsArePut(t *testing.T) {
	t.Parallel()
	in, ctx := install(t), t.Context()
	in.tenant("acme", map[string][]string{"admin": {"admin:tenant"}, "acme": {"claim", "read"}})
	a := in.team("admin")
	declared := &warifuv1.ConsumerPolicy{Sliding: true, OnTooOld: warifuv1.OnTooOld_ON_TOO_OLD_GRANT, EventTimeRequired: true}
	put := func(p *warifuv1.ConsumerPolicy, version int64, dry bool) *warifuv1.PutConsumerResponse {
		t.Helper()
		change := reason(version)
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
	for says, notes := range map[string][]string{
		"duplicates now extend retention": on, "granted as new and may run again": on, "without event_time are now rejected": on,
		"duplicates no longer extend": off, "are now TOO_OLD": off,
	} {
		if !slices.ContainsFunc(notes, func(n string) bool { return strings.Contains(n, says) }) {
			t.Errorf("%q does not say %q", notes, says)
		}
	}
	if len(on) != 4 || len(off) != 3 || len(same) != 1 { // the last is about numbers
		t.Errorf("%d, %d and %d notes: %q %q %q", len(on), len(off), len(same), on, off, same)
	}
	got, err := a.GetConsumer(ctx, &warifuv1.GetConsumerRequest{Name: "orders"})
	if p := got.GetConsumer().GetPolicy(); err != nil || !p.GetSliding() || p.GetOnTooOld() != warifuv1.OnTooOld_ON_TOO_OLD_GRANT || !p.GetEventTimeRequired() {
		t.Errorf("%v, %v", got, err)
	}
	policy, err := in.client("acme").GetPolicy(ctx, &warifuv1.GetPolicyRequest{Consumer: "orders"})
	if p := policy.GetPolicy(); err != nil || !p.GetSliding() || p.GetOnTooOld() != warifuv1.OnTooOld_ON_TOO_OLD_GRANT || !p.GetEventTimeRequired() {
		t.Errorf("%v, %v", policy, err)
	}
	policy, err = in.client("acme").GetPolicy(ctx, &warifuv1.GetPolicyRequest{Consumer: "undeclared"})
	if p := policy.GetPolicy(); err != nil || p.GetSliding() || p.GetOnTooOld() != warifuv1.OnTooOld_ON_TOO_OLD_REFUSE || p.GetEventTimeRequired() {
		t.Errorf("by default: %v, %v", policy, err)
	}
	_, err = a.PutConsumer(ctx, &warifuv1.PutConsumerRequest{Name: "orders", Policy: &warifuv1.ConsumerPolicy{OnTooOld: 9, RedeliveryWindow: durationpb.New(time.Hour)}, Change: reason(2)})
	if err == nil || !strings.Contains(err.Error(), "ON_TOO_OLD_REFUSE or ON_TOO_OLD_GRANT") || info(t, err).GetField() != "policy.on_too_old" {
		t.Errorf("an unknown word: %v", err)
	}
}
