package reliability_test

import (
	"context"
	"net/http/httptrace"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// These helpers deliver single events to servers that may still be recovering from a database fault.

// recoveryReasons are the errors that a server may give while it recovers from a fault.
var recoveryReasons = []warifuv1.Reason{
	warifuv1.Reason_REASON_OVERLOADED, warifuv1.Reason_REASON_STORE_UNAVAILABLE,
	warifuv1.Reason_REASON_OUTCOME_UNKNOWN, warifuv1.Reason_REASON_DEADLINE_EXCEEDED,
}

// testEvent is an event whose deliveries a test controls.
type testEvent struct {
	consumer, id string
	created      *timestamppb.Timestamp // nil: the event is undated
}

func datedEvent(id string) testEvent { return testEvent{"orders", id, timestamppb.Now()} }

// as returns the same event under another consumer name.
func (e testEvent) as(consumer string) testEvent {
	e.consumer = consumer
	return e
}

// newClaim is the claim of a new attempt.
func (e testEvent) newClaim() *warifuv1.ClaimRequest {
	m := newAttempt(e.id).claim()
	m.Consumer = e.consumer
	m.EventTime = e.created
	return m
}

// decide resends a claim while the server recovers. It returns the decision, or the reason of any other error.
func (client *tenantClient) decide(ctx context.Context, claim *warifuv1.ClaimRequest) (verdict string, fence int64) {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	var res *warifuv1.ClaimResponse
	var err error
	timeout := poll.UntilTrue(ctx, func() bool {
		res, err = client.Claim(ctx, claim)
		return !slices.Contains(recoveryReasons, reasonOf(err))
	})
	switch {
	case err == nil:
		return enumName(res.GetDecision(), "DECISION_"), res.GetGrant().GetFence()
	case timeout != nil, reasonOf(err) == warifuv1.Reason_REASON_UNSPECIFIED:
		return err.Error(), 0
	}
	return enumName(reasonOf(err), "REASON_"), 0
}

// wantDecision delivers an event, and expects one of the given verdicts.
func (client *tenantClient) wantDecision(when string, e testEvent, want ...string) {
	client.t.Helper()
	if got, _ := client.decide(client.t.Context(), e.newClaim()); !slices.Contains(want, got) {
		client.t.Errorf("%s: %s/%s got %s, want one of %v", when, e.consumer, e.id, got, want)
	}
}

// mustGrant returns a granted attempt. It waits for an earlier lease to expire.
func (client *tenantClient) mustGrant(e testEvent, lease time.Duration) op {
	client.t.Helper()
	claim := e.newClaim()
	claim.Lease = durationpb.New(lease)
	var verdict string
	var fence int64
	poll.Eventually(client.t, "the earlier lease to expire", func() bool {
		verdict, fence = client.decide(client.t.Context(), claim)
		return verdict != "IN_PROGRESS"
	})
	if verdict != "GRANTED" {
		client.t.Fatalf("%s/%s got %s, want GRANTED", e.consumer, e.id, verdict)
	}
	return op{consumer: e.consumer, event: e.id, attempt: claim.GetAttemptId(), fence: fence}
}

// mustRun claims and completes an event.
func (client *tenantClient) mustRun(e testEvent) {
	client.t.Helper()
	noError(client.t, client.complete(client.mustGrant(e, leaseLength)))
}

// sendInBackground calls send in a goroutine, and returns once its first request is in the server's
// socket. A paused server meets that request as it wakes. wait returns when send has.
func sendInBackground(t *testing.T, send func(context.Context)) (wait func()) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	written := make(chan struct{})
	markWritten := sync.OnceFunc(func() { close(written) })
	trace := &httptrace.ClientTrace{WroteRequest: func(httptrace.WroteRequestInfo) { markWritten() }}
	var sender sync.WaitGroup
	sender.Go(func() { send(httptrace.WithClientTrace(ctx, trace)) })
	t.Cleanup(sender.Wait)
	t.Cleanup(cancel)
	select {
	case <-written:
	case <-ctx.Done():
		t.Fatal("the request was not sent")
	}
	return sender.Wait
}
