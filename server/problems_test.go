package server_test

import (
	"fmt"
	"strings"
	"testing"
	"time"
	"uuid"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/storage"
)

func (in *installation) listProblems(key string, m *warifuv1.ListProblemsRequest) (*warifuv1.ListProblemsResponse, error) {
	return warifuv1connect.NewProblemServiceClient(in.connectClient(key)).ListProblems(in.t.Context(), m)
}

// problemsText returns the listed problems as "consumer/event DECISION count", or the error's
// reason and field.
func (in *installation) problemsText(key string, m *warifuv1.ListProblemsRequest) string {
	in.t.Helper()
	res, err := in.listProblems(key, m)
	if err != nil {
		return errorInfo(in.t, err).GetReason().String() + " " + errorInfo(in.t, err).GetField()
	}
	var all []string
	for _, p := range res.GetProblems() {
		decision := strings.TrimPrefix(p.GetDecision().String(), "DECISION_")
		all = append(all, fmt.Sprintf("%s/%s %s %d", p.GetConsumer(), p.GetEventId(), decision, p.GetCount()))
	}
	return strings.Join(all, ", ")
}

// awaitProblems waits for the server's next flushes to produce the list.
func (in *installation) awaitProblems(key, want string) {
	in.t.Helper()
	poll.EventuallyNoError(in.t, "the problems of "+key, func() error {
		if got := in.problemsText(key, &warifuv1.ListProblemsRequest{}); got != want {
			return fmt.Errorf("got %s, want %s", got, want)
		}
		return nil
	})
}

// claimWithDigest returns a claim by a new attempt.
func claimWithDigest(consumer, eventID, digest string) *warifuv1.ClaimRequest {
	return &warifuv1.ClaimRequest{
		Consumer: consumer, EventId: eventID, AttemptId: uuid.New().String(),
		Digests: []*warifuv1.Digest{{Scheme: "test", Value: []byte(digest)}},
	}
}

func (in *installation) causeMismatch(key, consumer, eventID string) {
	in.t.Helper()
	in.mustDecide(key, claimWithDigest(consumer, eventID, "a"), warifuv1.Decision_DECISION_GRANTED)
	in.clock.Advance(time.Second)
	in.mustDecide(key, claimWithDigest(consumer, eventID, "b"), warifuv1.Decision_DECISION_MISMATCH)
}

// Takeovers (grants after an expired lease), mismatches, claims in doubt and too-old events
// are problems. Duplicates and resends are not. A claim in doubt does not expire.
func TestProblemsAreListedNewestFirstUntilTheirRecordsExpire(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	in.mustComplete("done", in.mustGrant(claimRequest("done", attemptA)), succeeded("x"))
	in.mustDecide("shop", claimRequest("done", attemptB), warifuv1.Decision_DECISION_DUPLICATE)
	in.mustGrant(claimRequest("crashed", attemptA))
	in.mustGrant(claimWithDigest("held", "stuck", "a"))
	in.causeMismatch("shop", "orders", "reused")
	batch := &warifuv1.BatchClaimRequest{Items: []*warifuv1.ClaimRequest{claimWithDigest("orders", "reused", "c")}}
	if _, err := in.client("shop").BatchClaim(t.Context(), batch); err != nil {
		t.Fatal(err)
	}
	in.clock.Advance(time.Minute)
	in.mustGrant(claimRequest("crashed", attemptB))
	in.mustGrant(claimRequest("crashed", attemptB)) // a resend
	in.clock.Advance(time.Second)
	in.mustDecide("shop", claimWithDigest("held", "stuck", "a"), warifuv1.Decision_DECISION_IN_DOUBT)
	in.clock.Advance(time.Second)
	old := claimRequest("<b>old</b>", attemptA)
	old.EventTime = timestamppb.New(in.clock.Now().Add(-100 * time.Hour))
	old.HistoryWorker, old.HistoryTraceId = "worker-1", strings.Repeat("ab", 16)
	in.mustDecide("shop", old, warifuv1.Decision_DECISION_TOO_OLD)
	in.awaitProblems("read only", "orders/<b>old</b> TOO_OLD 1, held/stuck IN_DOUBT 1, orders/crashed GRANTED 1, orders/reused MISMATCH 2")

	res, err := in.listProblems("shop", &warifuv1.ListProblemsRequest{Limit: 1})
	if err != nil || len(res.GetProblems()) != 1 || !res.GetProblems()[0].GetLastTime().AsTime().Equal(in.clock.Now()) {
		t.Fatalf("limit 1 = %v, %v, want the newest problem", res, err)
	}
	if c := res.GetProblems()[0].GetCaller(); c.GetKeyId() == "" || c.GetWorker() != old.GetHistoryWorker() || c.GetTraceId() != old.GetHistoryTraceId() {
		t.Errorf("caller = %v, want the claim's key, worker and trace ID", c)
	}

	in.clock.Advance(49 * time.Hour)
	if got := in.problemsText("shop", &warifuv1.ListProblemsRequest{}); got != "held/stuck IN_DOUBT 1" {
		t.Errorf("after the retention: %s, want only the claim in doubt", got)
	}

	in.injectFaults(failEveryCall(storage.ErrUnavailable))
	_, err = in.listProblems("shop", &warifuv1.ListProblemsRequest{})
	mustFailWith(t, err, warifuv1.Reason_REASON_STORE_UNAVAILABLE)
}

func TestListProblemsIsLimitedToTheKeysTenantAndPrefix(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	in.createTenant("acme", map[string][]string{"acme": {"claim", "read"}})
	narrow, err := in.tenantAdmin("platform").CreateKey(t.Context(), &warifuv1.CreateKeyRequest{
		Tenant: "acme", Scopes: []string{"claim", "read"}, ConsumerPrefix: "pay-", Change: changeAtVersion(0),
	})
	if err != nil {
		t.Fatal(err)
	}
	in.keys["narrow"] = narrow.GetSecret()
	in.causeMismatch("narrow", "pay-out", "p")
	in.causeMismatch("acme", "orders", "a")
	in.causeMismatch("shop", "orders", "s")
	const pay, orders = "pay-out/p MISMATCH 1", "orders/a MISMATCH 1"
	in.awaitProblems("acme", orders+", "+pay)
	in.awaitProblems("shop", "orders/s MISMATCH 1")
	for _, row := range []struct {
		want, key string // the expected output of problemsText, and the API key
		m         *warifuv1.ListProblemsRequest
	}{
		{"", "other", &warifuv1.ListProblemsRequest{}},
		{orders, "acme", &warifuv1.ListProblemsRequest{Tenant: "acme", Limit: 1}},
		{pay, "acme", &warifuv1.ListProblemsRequest{Consumer: "pay-out", Limit: 100}},
		{"", "acme", &warifuv1.ListProblemsRequest{Consumer: "pay-"}},
		{pay, "narrow", &warifuv1.ListProblemsRequest{Limit: 1}},
		{orders + ", " + pay, "platform", &warifuv1.ListProblemsRequest{Tenant: "acme"}},
		{"REASON_INVALID_FIELD consumer", "narrow", &warifuv1.ListProblemsRequest{Consumer: "orders"}},
		{"REASON_NOT_FOUND ", "acme", &warifuv1.ListProblemsRequest{Tenant: "shop"}},
		{"REASON_INVALID_FIELD tenant", "platform", &warifuv1.ListProblemsRequest{}},
		{"REASON_INVALID_FIELD limit", "shop", &warifuv1.ListProblemsRequest{Limit: 101}},
		{"REASON_INVALID_FIELD consumer", "shop", &warifuv1.ListProblemsRequest{Consumer: "a b"}},
		{"REASON_PERMISSION_DENIED ", "claim only", &warifuv1.ListProblemsRequest{}},
	} {
		if got := in.problemsText(row.key, row.m); got != row.want {
			t.Errorf("%s, %v: %s, want %s", row.key, row.m, got, row.want)
		}
	}
}
