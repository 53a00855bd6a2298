package server_test

import (
	"testing"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/storage"
)

// In an outage, a claim that fails open gets UNPROTECTED: it may run without deduplication, and the
// server notes it in its journal. The policy of "open" allows that, and that of "orders" does not.
// A claim's on_unavailable affects only that claim.
func TestClaimCanRequestFailClosedButNotFailOpen(t *testing.T) {
	t.Parallel()
	const (
		unspecified = warifuv1.OnUnavailable_ON_UNAVAILABLE_UNSPECIFIED
		closed      = warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_CLOSED
		open        = warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_OPEN
	)
	var entries *journal.Journal
	r := newTestServer(t, func(c *server.Config) { entries = c.Journal })
	r.injectFaults(failEveryCall(storage.ErrUnavailable))
	c, unprotected := r.client("shop"), uint64(0)
	for _, row := range []struct {
		consumer  string
		requested warifuv1.OnUnavailable
		failsOpen bool
	}{
		{"open", unspecified, true}, {"open", open, true}, {"open", closed, false},
		{"orders", unspecified, false}, {"orders", open, false}, {"orders", closed, false},
	} {
		m := &warifuv1.ClaimRequest{Consumer: row.consumer, EventId: "e", AttemptId: attemptA, OnUnavailable: row.requested}
		waits := &warifuv1.ClaimRequest{Consumer: row.consumer, EventId: "e", AttemptId: attemptA, OnUnavailable: row.requested, Wait: durationpb.New(1)}
		for _, m := range []*warifuv1.ClaimRequest{m, waits} {
			res, err := c.Claim(t.Context(), m)
			if opened := res.GetDecision() == warifuv1.Decision_DECISION_UNPROTECTED; opened != row.failsOpen || opened != (err == nil) {
				t.Errorf("%s, %s: %v, %v, want UNPROTECTED = %v", row.consumer, row.requested, res, err, row.failsOpen)
			}
			if err != nil {
				mustFailWith(t, err, warifuv1.Reason_REASON_STORE_UNAVAILABLE)
			}
		}
		// The other item of the batch follows its own setting.
		res, err := c.BatchClaim(t.Context(), &warifuv1.BatchClaimRequest{Items: []*warifuv1.ClaimRequest{
			m, {Consumer: "open", EventId: "f", AttemptId: attemptB},
		}})
		if err != nil {
			t.Fatal(err)
		}
		for i, opens := range []bool{row.failsOpen, true} {
			if opened := res.GetResults()[i].GetClaim().GetDecision() == warifuv1.Decision_DECISION_UNPROTECTED; opened != opens {
				t.Errorf("%s, %s, item %d: %v, want UNPROTECTED = %v", row.consumer, row.requested, i, res.GetResults()[i], opens)
			}
		}
		// The batch's second item always fails open. The row's three claims may too.
		if unprotected++; row.failsOpen {
			unprotected += 3
		}
		if got := entries.Stats().Entries; got != unprotected {
			t.Errorf("%s, %s: %d are journaled, want %d", row.consumer, row.requested, got, unprotected)
		}
	}
}
