package server_test

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

// declare replaces the consumers of "shop", and makes it strict: it rejects claims of any other.
func (r *testServer) declare(consumers ...tenant.ConsumerConfig) {
	r.t.Helper()
	text, key := tenant.NewKey("test")
	table, err := tenant.NewTable([]tenant.Config{{ID: 1, Name: "shop", Strict: true, Consumers: consumers, Keys: []tenant.Key{key}}})
	if err != nil {
		r.t.Fatal(err)
	}
	r.keys["shop"] = text
	r.dir.Swap(table)
}

func completeRequest(eventID string, g *warifuv1.Grant, result string) *warifuv1.CompleteRequest {
	return &warifuv1.CompleteRequest{
		Consumer: "orders", EventId: eventID, AttemptId: g.GetAttemptId(), Fence: g.GetFence(), Completion: succeeded(result),
	}
}

// The first extension keeps the 30 s that were granted under the old policy. The
// second gets the new maximum.
func TestExtensionIsClampedToALoweredLeaseMax(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	g := r.mustGrant(claimRequest("e", attemptA)) // 30 s
	r.declare(tenant.ConsumerConfig{Name: "orders", LeaseMax: 10 * time.Second, HoldMax: 10 * time.Second})
	for _, want := range []time.Duration{30 * time.Second, 10 * time.Second} {
		res, err := r.client("shop").Extend(t.Context(), &warifuv1.ExtendRequest{Items: []*warifuv1.ExtendItem{{
			Consumer: "orders", EventId: "e", AttemptId: attemptA, Fence: g.GetFence(), Lease: durationpb.New(time.Minute),
		}}})
		if err != nil || res.GetResults()[0].GetExtend().GetLeaseRemaining().AsDuration() != want {
			t.Fatalf("got %v, %v; want a lease of %v", res, err, want)
		}
		r.clock.Advance(25 * time.Second)
	}
}

// The result limit is lowered, or the consumer deleted, after the grant. The server
// must read the record to find the old limit.
func TestCompletionUsesTheLimitOfItsGrant(t *testing.T) {
	t.Parallel()
	result := strings.Repeat("r", claim.ResultBytesDefault+1)
	for name, after := range map[string][]tenant.ConsumerConfig{"lowered": {{Name: "orders", ResultBytesMax: 16}}, "deleted": nil} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newTestServer(t)
			r.declare(tenant.ConsumerConfig{Name: "orders", ResultBytesMax: len(result)})
			a, b := r.mustGrant(claimRequest("a", attemptA)), r.mustGrant(claimRequest("b", attemptA))
			r.declare(after...)
			c := r.client("shop")

			r.injectFaults(failMethod(storagetest.Get, failEveryCall(storage.ErrUnavailable)))
			_, err := c.Complete(t.Context(), completeRequest("a", a, result))
			mustFailWith(t, err, warifuv1.Reason_REASON_STORE_UNAVAILABLE)
			r.injectFaults(nil)

			r.mustComplete("a", a, succeeded(result))
			r.mustComplete("a", a, succeeded(result)) // a resend
			res, err := c.BatchComplete(t.Context(), &warifuv1.BatchCompleteRequest{Items: []*warifuv1.CompleteRequest{
				completeRequest("b", b, result+"!"), completeRequest("b", b, result),
			}})
			if err != nil || res.GetResults()[0].GetError().GetInfo().GetField() != "items[0].completion.result" || !res.GetResults()[1].GetComplete().GetAccepted() {
				t.Fatalf("BatchComplete = %v, %v, want the oversized result rejected and the other accepted", res, err)
			}
			stored, err := c.Lookup(t.Context(), &warifuv1.LookupRequest{Consumer: "orders", EventId: "b"})
			if err != nil || string(stored.GetRecord().GetResult().GetResult()) != result {
				t.Errorf("the result is not stored in full: %v", err)
			}
		})
	}
}

// Only the resend keeps its grant. Other claims are checked against the new policy.
func TestResentClaimSurvivesPolicyChange(t *testing.T) {
	t.Parallel()
	const invalid = warifuv1.Reason_REASON_INVALID_FIELD
	for name, row := range map[string]struct {
		after  tenant.ConsumerConfig // a policy that the original claim breaks
		record *warifuv1.Completion
		others warifuv1.Reason // the error for claims that are not resends
	}{
		"lease":      {tenant.ConsumerConfig{Name: "orders", LeaseMax: time.Second}, nil, invalid},
		"result":     {tenant.ConsumerConfig{Name: "orders", ResultBytesMax: 1}, succeeded("done"), invalid},
		"digest":     {tenant.ConsumerConfig{Name: "orders", DigestRequired: true, OnUnavailable: tenant.FailOpen}, nil, invalid},
		"event time": {tenant.ConsumerConfig{Name: "orders", EventTimeRequired: true}, nil, invalid},
		"deleted":    {tenant.ConsumerConfig{Name: "another"}, succeeded("done"), warifuv1.Reason_REASON_UNKNOWN_CONSUMER},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newTestServer(t)
			item := func(eventID, attempt string) *warifuv1.ClaimRequest {
				m := claimRequest(eventID, attempt)
				m.Lease, m.Record = durationpb.New(time.Minute), row.record
				return m
			}
			fence := r.mustGrant(item("e", attemptA)).GetFence()
			r.declare(row.after)
			if got := r.mustGrant(item("e", attemptA)).GetFence(); got != fence {
				t.Errorf("fence %d, want %d", got, fence)
			}
			res, err := r.client("shop").BatchClaim(t.Context(), &warifuv1.BatchClaimRequest{Items: []*warifuv1.ClaimRequest{
				item("e", attemptA), item("e", attemptB), item("new", attemptA),
			}})
			if err != nil || res.GetResults()[0].GetClaim().GetGrant().GetFence() != fence {
				t.Fatalf("BatchClaim = %v, %v, want the resend granted with its fence", res, err)
			}
			for _, other := range res.GetResults()[1:] {
				if other.GetError().GetInfo().GetReason() != row.others {
					t.Errorf("got %v, want %v", other, row.others)
				}
			}
			// A store outage does not hide the rejection, even if the consumer fails open.
			r.injectFaults(failEveryCall(storage.ErrUnavailable))
			_, err = r.client("shop").Claim(t.Context(), item("new", attemptA))
			mustFailWith(t, err, row.others)
		})
	}
}

// Reconcile reports a handler that ran during an outage. The event must complete even if its
// result is too large to store.
func TestReconcileOmitsOversizedResult(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	r.declare(tenant.ConsumerConfig{Name: "orders", ResultBytesMax: 1})
	if _, err := r.client("shop").Reconcile(t.Context(), &warifuv1.ReconcileRequest{Items: []*warifuv1.ReconcileItem{{
		Consumer: "orders", EventId: "e", AttemptId: attemptA, RanAt: timestamppb.New(r.clock.Now()),
		Evidence: warifuv1.Evidence_EVIDENCE_RAN, Completion: succeeded("done"),
	}}}); err != nil {
		t.Fatal(err)
	}
	res, err := r.client("shop").Claim(t.Context(), claimRequest("e", attemptB))
	if err != nil || res.GetResult().GetResultOmitted() != warifuv1.ResultOmitted_RESULT_OMITTED_TOO_LARGE {
		t.Errorf("got %v, %v; want DUPLICATE without its result", res, err)
	}
}
