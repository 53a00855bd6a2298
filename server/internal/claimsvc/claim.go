package claimsvc

import (
	"context"
	"errors"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/metrics"
	"github.com/warifu/warifu/server/internal/stats"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

// Claim decides one claim. If wait is set, it waits for a competing attempt to finish.
func (s *Service) Claim(ctx context.Context, m *warifuv1.ClaimRequest) (*warifuv1.ClaimResponse, error) {
	call := interceptor.CallFrom(ctx)
	cs := s.newCallState(call)
	rec := s.cfg.Stats.Recorder(cs.Tenant, cs.Now)
	defer rec.Flush()
	var r claim.Request
	digests := make([]claim.Digest, 0, min(len(m.GetDigests()), claim.DigestsMax))
	wait, f := cs.Claim(m, &r, &digests)
	if s.readGrants(ctx, cs) {
		wait, f = cs.Claim(m, &r, &digests)
	}
	if f != nil {
		recordFailure(&rec, cs, m.GetConsumer(), metrics.ClassUnknown, f)
		return nil, f
	}
	call.About(m.GetConsumer(), m.GetEventId())
	if info, ok := connect.CallInfoForServerContext(ctx); ok && m.GetHistoryTraceId() == "" {
		r.Caller.TraceID = wire.TraceParent(info.RequestHeader().Get("Traceparent"))
	}
	queriedAt := call.Began // lower bound on the time of the decision
	var a arbiter.Answered
	if wait > 0 {
		a = s.decideWithWait(ctx, cs, call, r, wait, func() { queriedAt = s.cfg.Clock() })
	} else {
		a = s.decide(ctx, cs, call, []claim.Request{r})[0]
	}
	consumer := cs.Policy(r.Key.Consumer)
	if f := claimError(&a); f != nil {
		recordFailure(&rec, cs, m.GetConsumer(), stats.ClassOf(cs.Tenant, consumer, &r), f)
		return nil, f
	}
	rec.Decided(consumer, &r, &a.Answer)
	reply := &struct {
		wire.ClaimReply
		times wire.Times
	}{}
	reply.Fill(m, &r, &a.Answer, &reply.times, func() *wire.StoredReply { return &wire.StoredReply{} })
	reply.SetWaited(queriedAt.Sub(call.Began))
	return &reply.Response, nil
}

// decideWithWait is like decide for one claim that may wait. It calls onQuery before each store
// query.
func (s *Service) decideWithWait(
	ctx context.Context, cs *callState, call *interceptor.Call, r claim.Request, wait time.Duration, onQuery func(),
) arbiter.Answered {
	rs, out := []claim.Request{r}, make([]arbiter.Answered, 1)
	s.withholdGrants(rs)
	if rejected := s.checkQuotas(ctx, cs, rs); rejected != nil && rejected[0] != nil {
		out[0].Err = rejected[0]
		return out[0]
	}
	call.Park()
	waiting, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	out[0] = s.arbiter.ClaimWait(waiting, rs[0], wait, func() {
		onQuery()
		if f := interceptor.Still(s.cfg.Directory, call, s.cfg.Clock()); f != nil {
			stop(f) // the caller lost access while it waited
		}
	})
	var rejected *fault.Fault
	if out[0].Err != nil && errors.As(context.Cause(waiting), &rejected) {
		out[0].Err = rejected
		return out[0]
	}
	rejectAfterRestore(rs, out)
	s.recordUsage(cs, rs, out)
	s.applyFailurePolicy(ctx, cs, call, rs, out)
	return out[0]
}

// claimError returns the API error for a, or nil if a is a decision.
func claimError(a *arbiter.Answered) *fault.Fault {
	switch {
	case a.Err == nil && a.Decision == claim.AttemptEnded:
		return apierr.ErrAttemptEnded
	case a.Err == nil:
		return nil
	}
	return apierr.ForWrite(a.Err)
}

func recordFailure(rec *stats.Recorder, cs *callState, consumer string, class metrics.Class, f *fault.Fault) {
	// An API key must not add consumers outside its prefix to the statistics.
	if !tenant.ValidConsumer(consumer) || !cs.Principal.Consumer(consumer) {
		consumer = ""
	}
	d := claim.Undecided
	if f.Reason == warifuv1.Reason_REASON_ATTEMPT_ENDED {
		d = claim.AttemptEnded
	}
	rec.Failed(consumer, class, d)
}

// batchItem holds an item's response and its nested messages, so that a batch needs one allocation.
type batchItem struct {
	result warifuv1.BatchClaimResult
	claim  warifuv1.BatchClaimResult_Claim
	reply  wire.ClaimReply
}

// BatchClaim decides each item independently. An invalid item does not fail the others.
func (s *Service) BatchClaim(ctx context.Context, m *warifuv1.BatchClaimRequest) (*warifuv1.BatchClaimResponse, error) {
	call := interceptor.CallFrom(ctx)
	items := m.GetItems()
	if f := checkBatch(ctx, m, len(items)); f != nil {
		return nil, f
	}
	call.Items(len(items))
	w := newClaimBatch(s, call, items)
	b := batch[*warifuv1.ClaimRequest, claim.Request, arbiter.Answered]{
		scratchPool: &claimScratch, validate: w.validate, respond: w.respond, fail: w.fail,
		needsRevalidation: func() bool { return s.readGrants(ctx, w.state) },
		execute:           func(rs []claim.Request) []arbiter.Answered { return s.decide(ctx, w.state, call, rs) },
	}
	b.run(items)
	w.stats.Flush()
	return &warifuv1.BatchClaimResponse{Results: w.results}, nil
}

var claimScratch sync.Pool // holds *scratch[claim.Request]

// claimBatch is the state of one BatchClaim call.
type claimBatch struct {
	state   *callState
	service *Service
	call    *interceptor.Call
	items   []*warifuv1.ClaimRequest
	digests []claim.Digest // backing array for the digests of all items
	slab    []batchItem
	results []*warifuv1.BatchClaimResult
	stored  []wire.StoredReply
	times   wire.Times
	budget  bodyBudget
	class   metrics.Class // labels for the next call of fail; ClassUnknown during validation
	stats   stats.Recorder
}

func newClaimBatch(s *Service, call *interceptor.Call, items []*warifuv1.ClaimRequest) *claimBatch {
	digests := 0
	for _, m := range items {
		digests += min(len(m.GetDigests()), claim.DigestsMax)
	}
	w := &claimBatch{
		state: s.newCallState(call), service: s, call: call, items: items, budget: newBodyBudget(),
		digests: make([]claim.Digest, 0, digests),
		slab:    make([]batchItem, len(items)),
		results: make([]*warifuv1.BatchClaimResult, len(items)),
	}
	w.stats = s.cfg.Stats.Recorder(w.state.Tenant, w.state.Now)
	for i := range w.slab {
		w.results[i] = &w.slab[i].result
	}
	return w
}

func (w *claimBatch) validate(m *warifuv1.ClaimRequest, r *claim.Request) *fault.Fault {
	if m.GetWait() != nil {
		return fault.Invalid("wait", limitWaitInBatch)
	}
	_, f := w.state.Claim(m, r, &w.digests)
	return f
}

// respond writes the response to item i, or returns its error.
func (w *claimBatch) respond(i int, r *claim.Request, a *arbiter.Answered) *fault.Fault {
	consumer := w.state.Policy(r.Key.Consumer)
	if f := claimError(a); f != nil {
		w.class = stats.ClassOf(w.state.Tenant, consumer, r)
		return f
	}
	w.stats.Decided(consumer, r, &a.Answer)
	if a.Completion != nil {
		a.Completion = w.budget.fit(a.Completion)
	}
	item := &w.slab[i]
	item.reply.Fill(w.items[i], r, &a.Answer, &w.times, w.storedResult)
	item.claim.Claim = &item.reply.Response
	item.result.Result = &item.claim
	return nil
}

// storedResult returns the next element of an array that is allocated at the first duplicate.
func (w *claimBatch) storedResult() *wire.StoredReply {
	if w.stored == nil {
		w.stored = make([]wire.StoredReply, len(w.items))
	}
	r := &w.stored[0]
	w.stored = w.stored[1:]
	return r
}

func (w *claimBatch) fail(i int, f *fault.Fault) {
	recordFailure(&w.stats, w.state, w.items[i].GetConsumer(), w.class, f)
	w.service.cfg.Meter.Refused(f) // interceptors do not see the errors of items
	w.slab[i].result.Result = &warifuv1.BatchClaimResult_Error{Error: f.Item(w.call.RequestID)}
}

// bodyBudget limits the total size of the results in a batch response. A result that does not fit
// is omitted, and the client can fetch it separately.
type bodyBudget struct{ left int }

func newBodyBudget() bodyBudget { return bodyBudget{left: claim.ReplyBodyBytesMax} }

func (b *bodyBudget) fit(c *claim.Completion) *claim.Completion {
	if len(c.Body) > b.left {
		return c.Without(claim.BatchBudget)
	}
	b.left -= len(c.Body)
	return c
}
