package demo

import (
	"context"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"
	"uuid"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// order is the event that the demo's services process.
type order struct {
	id       string
	quantity int
	created  time.Time
}

func newOrder(id string) order { return order{id: id, quantity: 1 + rand.IntN(5), created: time.Now()} }

func orderID(n int) string { return "order-" + strconv.Itoa(n) }

// service is a group of simulated workers that share a consumer and an API key. It bypasses the
// SDK, which would renew the leases that the demo lets expire to simulate crashes.
type service struct {
	name, consumer string
	api            warifuv1connect.ClaimServiceClient
}

const workers = 3

func (s service) request(o order, worker int) *warifuv1.ClaimRequest {
	digest := sha256.Sum256(fmt.Appendf(nil, "%s %d", o.id, o.quantity))
	return &warifuv1.ClaimRequest{
		Consumer: s.consumer, EventId: o.id, AttemptId: uuid.New().String(), EventTime: timestamppb.New(o.created),
		Digests:        []*warifuv1.Digest{{Scheme: "sha256/order.v1", Value: digest[:]}},
		HistoryWorker:  fmt.Sprintf("%s-%d", s.name, worker%workers),
		HistoryTraceId: fmt.Sprintf("%016x%016x", rand.Uint64(), rand.Uint64()|1),
	}
}

func (s service) claim(ctx context.Context, r *warifuv1.ClaimRequest, want warifuv1.Decision) (*warifuv1.Grant, error) {
	response, err := s.api.Claim(ctx, r)
	if err != nil {
		return nil, fmt.Errorf("claim %s for %s: %w", r.GetEventId(), s.consumer, err)
	}
	if response.GetDecision() != want {
		return nil, fmt.Errorf("claim %s for %s: got %s, expected %s", r.GetEventId(), s.consumer, response.GetDecision(), want)
	}
	return response.GetGrant(), nil
}

// deliver sends a delivery that the server should not grant.
func (s service) deliver(ctx context.Context, o order, worker int, want warifuv1.Decision) error {
	_, err := s.claim(ctx, s.request(o, worker), want)
	return err
}

func (s service) process(ctx context.Context, o order, worker int, work time.Duration, outcome warifuv1.Outcome) error {
	grant, err := s.claim(ctx, s.request(o, worker), warifuv1.Decision_DECISION_GRANTED)
	if err != nil {
		return err
	}
	if err := backoff.Sleep(ctx, work); err != nil {
		return err
	}
	if _, err := s.api.Complete(ctx, &warifuv1.CompleteRequest{
		Consumer: s.consumer, EventId: o.id, AttemptId: grant.GetAttemptId(), Fence: grant.GetFence(), Completion: completion(o, outcome),
	}); err != nil {
		return fmt.Errorf("complete %s for %s: %w", o.id, s.consumer, err)
	}
	return nil
}

func (s service) succeed(ctx context.Context, o order, worker int) error {
	return s.process(ctx, o, worker, between(20*time.Millisecond, 300*time.Millisecond), warifuv1.Outcome_OUTCOME_SUCCEEDED)
}

// record claims and completes an order in one call, so a shutdown cannot leave it in doubt.
func (s service) record(ctx context.Context, o order, worker int, outcome warifuv1.Outcome) error {
	r := s.request(o, worker)
	r.Record = completion(o, outcome)
	_, err := s.claim(ctx, r, warifuv1.Decision_DECISION_GRANTED)
	return err
}

// release claims an order and gives it up, as after a temporary failure.
func (s service) release(ctx context.Context, o order, worker int) error {
	grant, err := s.claim(ctx, s.request(o, worker), warifuv1.Decision_DECISION_GRANTED)
	if err != nil {
		return err
	}
	if _, err := s.api.Release(ctx, &warifuv1.ReleaseRequest{
		Consumer: s.consumer, EventId: o.id, AttemptId: grant.GetAttemptId(), Fence: grant.GetFence(),
	}); err != nil {
		return fmt.Errorf("release %s for %s: %w", o.id, s.consumer, err)
	}
	return nil
}

// crashLease is short so that the scenarios finish within seconds.
const crashLease = 2 * time.Second

// crash claims an order and abandons it. It returns after the lease has expired.
func (s service) crash(ctx context.Context, o order, worker int) (*warifuv1.Grant, error) {
	r := s.request(o, worker)
	r.Lease = durationpb.New(crashLease)
	grant, err := s.claim(ctx, r, warifuv1.Decision_DECISION_GRANTED)
	if err != nil {
		return nil, err
	}
	return grant, backoff.Sleep(ctx, crashLease+crashLease/4)
}

func completion(o order, outcome warifuv1.Outcome) *warifuv1.Completion {
	result := fmt.Appendf(nil, `{"order":%q,"items":%d}`, o.id, o.quantity)
	if outcome == warifuv1.Outcome_OUTCOME_REJECTED {
		result = fmt.Appendf(nil, `{"order":%q,"error":"card declined"}`, o.id)
	}
	return &warifuv1.Completion{Outcome: outcome, ContentType: "application/json", Result: result}
}

func between(least, most time.Duration) time.Duration {
	return backoff.Jitter(least, most, rand.Float64())
}
