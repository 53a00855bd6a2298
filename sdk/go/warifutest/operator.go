package warifutest

import (
	"cmp"
	"context"
	"encoding/json"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	warifu "github.com/warifu/warifu/sdk/go"
)

// operator reads and resolves events. It has its own connection, free of injected network faults.
type operator struct {
	apiKey string
	client *warifu.Client
	admin  warifuv1connect.ClaimAdminServiceClient
}

func (o *operator) connect(s *Server) {
	direct := &Link{server: s}
	o.client = direct.Client(warifu.WithAPIKey(o.apiKey))
	o.admin = warifuv1connect.NewClaimAdminServiceClient(connect.NewClient(linkTransport{direct}, func(next connect.ClientFunc) connect.ClientFunc {
		return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
			ctx, info := connect.NewClientContext(ctx)
			info.RequestHeader().Set("Authorization", "Bearer "+o.apiKey)
			return next(ctx, spec)
		}
	}))
}

// Lookup returns an event's record. It bypasses link faults and is not counted by
// [Link.Requests].
func (s *Server) Lookup(consumer, id string) warifu.Record {
	s.t.Helper()
	record, err := s.operator.client.Lookup(context.Background(), consumer, id)
	if err != nil {
		s.t.Fatalf("warifutest: look up event %s of consumer %s: %v", id, consumer, err)
	}
	return record
}

// ResolveDone resolves an in-doubt event as completed, as an operator would. Duplicates then get
// the given completion as the stored result. It fails the test while a step is open: use [Server.ResolveStep].
func (s *Server) ResolveDone(consumer, id string, done warifu.Completion) {
	s.t.Helper()
	outcome := cmp.Or(done.Outcome, warifu.Succeeded)
	s.resolve(consumer, id, &warifuv1.ResolveClaimRequest{Resolution: warifuv1.Resolution_RESOLUTION_COMPLETE, Completion: &warifuv1.Completion{
		Outcome: warifuv1.Outcome(outcome), Result: done.Body, ContentType: done.ContentType, Metadata: done.Metadata,
	}})
}

// ResolveRetry resolves an in-doubt or in-progress event as not processed, as an
// operator would. The next claim is granted.
func (s *Server) ResolveRetry(consumer, id string) {
	s.t.Helper()
	s.resolve(consumer, id, &warifuv1.ResolveClaimRequest{Resolution: warifuv1.Resolution_RESOLUTION_RETRY})
}

// ResolveStep says that a step's effect happened, as an operator would. The next attempt gets the
// result, which is stored as JSON, and runs the remaining steps. Advance the clock past the lease first.
func (s *Server) ResolveStep(consumer, id, step string, result any) {
	s.t.Helper()
	encoded, err := json.Marshal(result)
	if err != nil {
		s.t.Fatalf("warifutest: encode the result of step %s: %v", step, err)
	}
	s.resolve(consumer, id, &warifuv1.ResolveClaimRequest{Resolution: warifuv1.Resolution_RESOLUTION_RESOLVE_STEP, Step: step, StepResult: encoded})
}

// RetryStep says that an open step had no effect, as an operator would. The next attempt runs it again.
// Advance the clock past the lease first.
func (s *Server) RetryStep(consumer, id, step string) {
	s.t.Helper()
	s.resolve(consumer, id, &warifuv1.ResolveClaimRequest{Resolution: warifuv1.Resolution_RESOLUTION_RETRY_STEP, Step: step})
}

func (s *Server) resolve(consumer, id string, m *warifuv1.ResolveClaimRequest) {
	s.t.Helper()
	seen := s.Lookup(consumer, id)
	m.Consumer, m.EventId, m.Reason = consumer, id, "a test"
	m.ExpectedFence, m.ExpectedState = seen.Fence, warifuv1.State(seen.State)
	if _, err := s.operator.admin.ResolveClaim(context.Background(), m); err != nil {
		s.t.Fatalf("warifutest: resolve event %s of consumer %s in state %s: %v", id, consumer, seen.State, err)
	}
}

// Forget discards an event's digests and result so that it can run again, as an
// operator would. The next claim is granted with a larger fencing token.
func (s *Server) Forget(consumer, id string) {
	s.t.Helper()
	seen := s.Lookup(consumer, id)
	_, err := s.operator.admin.ForgetClaim(context.Background(), &warifuv1.ForgetClaimRequest{
		Consumer: consumer, EventId: id, Reason: "a test", ExpectedFence: seen.Fence, ExpectedState: warifuv1.State(seen.State),
	})
	if err != nil {
		s.t.Fatalf("warifutest: forget event %s of consumer %s in state %s: %v", id, consumer, seen.State, err)
	}
}
