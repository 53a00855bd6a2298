package drive

import (
	"context"
	"fmt"
	"strings"
	"uuid"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/loadtest/oracle"
)

const digestScheme = "sha256/loadtest.v1"

// callUnary claims an event with one RPC and completes it with another, without the SDK.
func (s *Stream) callUnary(ctx context.Context, batch []Arrival) {
	result := claimResult{Arrival: batch[0]}
	s.oracle.Asking(result.N)
	m := s.request(result.N, uuid.New())
	result.claim.Sent = s.clock()
	res, err := s.target.rpc.Claim(ctx, m)
	result.claim.Answered = s.clock()
	if err != nil {
		result.code = errorCode(err)
	} else {
		result.fromResponse(m, res)
	}
	s.check(&result)
	if result.claim.Answer == oracle.Granted && s.complete && s.simulateHandler(ctx) {
		s.oracle.Completing(result.N)
		sent := s.clock()
		res, err := s.target.rpc.Complete(ctx, s.completion(&result, m.GetAttemptId()))
		code := completionCode(res)
		if err != nil {
			code = errorCode(err)
		}
		s.recordCompletion(result.N, &oracle.Completion{Sent: sent, Answered: s.clock(), Fence: result.claim.Fence, Acknowledged: code == ""}, code)
	}
}

// callBatch claims a batch of events with one RPC and completes the granted ones with another.
func (s *Stream) callBatch(ctx context.Context, batch []Arrival) {
	results := make([]claimResult, len(batch))
	m := &warifuv1.BatchClaimRequest{Items: make([]*warifuv1.ClaimRequest, len(batch))}
	for i, due := range batch {
		s.oracle.Asking(due.N)
		results[i].Arrival, m.Items[i] = due, s.request(due.N, uuid.New())
	}
	sent := s.clock()
	res, err := s.target.rpc.BatchClaim(ctx, m)
	now := s.clock()
	if err == nil && len(res.GetResults()) != len(batch) {
		err = fmt.Errorf("got %d results for %d claims", len(res.GetResults()), len(batch))
	}
	granted := make([]int, 0, len(batch))
	for i := range results {
		result := &results[i]
		result.claim.Sent, result.claim.Answered = sent, now
		switch {
		case err != nil:
			result.code = errorCode(err)
		case res.GetResults()[i].GetClaim() == nil:
			result.code = res.GetResults()[i].GetError().GetCode()
		default:
			result.fromResponse(m.GetItems()[i], res.GetResults()[i].GetClaim())
		}
		if result.claim.Answer == oracle.Granted {
			granted = append(granted, i)
		}
	}
	s.checkAll(results)
	if s.complete && len(granted) > 0 {
		s.completeBatch(ctx, results, granted, m)
	}
}

func (s *Stream) completeBatch(ctx context.Context, results []claimResult, granted []int, claims *warifuv1.BatchClaimRequest) {
	m := &warifuv1.BatchCompleteRequest{Items: make([]*warifuv1.CompleteRequest, len(granted))}
	for i, at := range granted {
		s.oracle.Completing(results[at].N)
		m.Items[i] = s.completion(&results[at], claims.GetItems()[at].GetAttemptId())
	}
	sent := s.clock()
	res, err := s.target.rpc.BatchComplete(ctx, m)
	if err == nil && len(res.GetResults()) != len(granted) {
		err = fmt.Errorf("got %d results for %d completions", len(res.GetResults()), len(granted))
	}
	now := s.clock()
	for i, at := range granted {
		var code string
		switch {
		case err != nil:
			code = errorCode(err)
		case res.GetResults()[i].GetComplete() == nil:
			code = res.GetResults()[i].GetError().GetCode()
		default:
			code = completionCode(res.GetResults()[i].GetComplete())
		}
		s.recordCompletion(results[at].N, &oracle.Completion{
			Sent: sent, Answered: now, Fence: results[at].claim.Fence, Acknowledged: code == "",
		}, code)
	}
}

// completionCode returns the error code to report for a completion, or "" if it was stored.
func completionCode(m *warifuv1.CompleteResponse) string {
	if m.GetStatus() == warifuv1.Status_STATUS_OK {
		return ""
	}
	return strings.ToLower(strings.TrimPrefix(m.GetStatus().String(), "STATUS_"))
}

func (s *Stream) request(n uint64, attempt uuid.UUID) *warifuv1.ClaimRequest {
	m := &warifuv1.ClaimRequest{Consumer: s.Consumer, EventId: s.events.ID(n), AttemptId: attempt.String()}
	if d := s.events.Digest(n); d != nil {
		m.Digests = []*warifuv1.Digest{{Scheme: digestScheme, Value: d}}
	}
	if s.Lease != 0 {
		m.Lease = durationpb.New(s.Lease)
	}
	return m
}

func (s *Stream) completion(result *claimResult, attempt string) *warifuv1.CompleteRequest {
	return &warifuv1.CompleteRequest{
		Consumer: s.Consumer, EventId: s.events.ID(result.N), AttemptId: attempt, Fence: result.claim.Fence,
		Completion: &warifuv1.Completion{Outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED, Result: s.events.Result(result.N, result.claim.Fence)},
	}
}

// codeWrongEvent is the error code for a response that names another event or attempt. Such a response
// counts as both a failed claim and a guarantee violation.
const codeWrongEvent = "answer about another"

// fromResponse fills in the result from an RPC response, after checking that the response matches
// the request.
func (r *claimResult) fromResponse(req *warifuv1.ClaimRequest, m *warifuv1.ClaimResponse) {
	c := &r.claim
	if m.GetEventId() != req.GetEventId() || m.GetConsumer() != req.GetConsumer() {
		r.code = codeWrongEvent
		return
	}
	c.Word = decisionNames[m.GetDecision()]
	switch m.GetDecision() {
	case warifuv1.Decision_DECISION_GRANTED:
		g := m.GetGrant()
		id, err := uuid.Parse(req.GetAttemptId())
		if err != nil || g.GetAttemptId() != "" && g.GetAttemptId() != req.GetAttemptId() {
			r.code = codeWrongEvent
			return
		}
		c.Answer, c.Attempt, c.Fence = oracle.Granted, id, g.GetFence()
		c.Takeover = g.GetTakeover() == warifuv1.Takeover_TAKEOVER_LEASE_LAPSED
		c.Lease = g.GetLeaseRemaining().AsDuration()
	case warifuv1.Decision_DECISION_DUPLICATE:
		c.Answer, c.Result = oracle.Duplicate, m.GetResult().GetResult()
		c.Omitted = m.GetResult().GetResultOmitted() != warifuv1.ResultOmitted_RESULT_OMITTED_UNSPECIFIED
	case warifuv1.Decision_DECISION_IN_PROGRESS:
		c.Answer = oracle.InProgress
	case warifuv1.Decision_DECISION_UNPROTECTED:
		c.Answer = oracle.Unprotected
	case warifuv1.Decision_DECISION_IN_DOUBT:
		c.Answer = oracle.InDoubt
	case warifuv1.Decision_DECISION_MISMATCH, warifuv1.Decision_DECISION_TOO_OLD, warifuv1.Decision_DECISION_DEFERRED, warifuv1.Decision_DECISION_UNSPECIFIED:
		c.Answer = oracle.Unexpected
	}
}

// decisionNames holds the decision names as the SDK prints them, without the DECISION_ prefix.
var decisionNames = func() map[warifuv1.Decision]string {
	all := map[warifuv1.Decision]string{}
	for value, name := range warifuv1.Decision_name {
		all[warifuv1.Decision(value)] = name[len("DECISION_"):]
	}
	return all
}()
