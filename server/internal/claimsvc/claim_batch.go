package claimsvc

import (
	"context"
	"sync"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/metrics"
	"github.com/warifu/warifu/server/internal/stats"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/storage/claim"
)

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
	cb := newClaimBatch(ctx, s, call, items)
	b := batch[*warifuv1.ClaimRequest, claim.Request, arbiter.Answered]{
		scratchPool: &claimScratch, validate: cb.validate, respond: cb.respond, fail: cb.fail,
		needsRevalidation: func() bool { return s.readGrants(ctx, cb.state) },
		execute:           func(rs []claim.Request) []arbiter.Answered { return s.decide(ctx, cb.state, call, rs) },
	}
	b.run(items)
	for cb.outdated != nil {
		s.reloadTenant(ctx, call)
		cb.state = newCallState(ctx, s, call, items...)
		b.only, cb.outdated = cb.outdated, nil
		cb.rebuilds++
		b.run(items)
	}
	cb.stats.Flush()
	return &warifuv1.BatchClaimResponse{Results: cb.results}, nil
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
	class   metrics.Class // metric labels for the item that is failing; ClassUnknown during validation
	stats   stats.Recorder

	outdated map[int]bool // the items to build again
	rebuilds int
}

func newClaimBatch(ctx context.Context, s *Service, call *interceptor.Call, items []*warifuv1.ClaimRequest) *claimBatch {
	digests := 0
	for _, m := range items {
		digests += min(len(m.GetDigests()), claim.DigestsMax)
	}
	cb := &claimBatch{
		state: newCallState(ctx, s, call, items...), service: s, call: call, items: items, budget: newBodyBudget(),
		digests: make([]claim.Digest, 0, digests),
		slab:    make([]batchItem, len(items)),
		results: make([]*warifuv1.BatchClaimResult, len(items)),
	}
	cb.stats = s.cfg.Stats.Recorder(cb.state.Tenant, cb.state.Now)
	for i := range cb.slab {
		cb.results[i] = &cb.slab[i].result
	}
	return cb
}

func (b *claimBatch) validate(m *warifuv1.ClaimRequest, r *claim.Request) *fault.Fault {
	if m.GetWait() != nil {
		return fault.Invalid("wait", limitWaitInBatch)
	}
	_, f := b.state.Claim(m, r, &b.digests)
	return f
}

// respond writes the response to item i, or returns its error.
func (b *claimBatch) respond(i int, r *claim.Request, a *arbiter.Answered) *fault.Fault {
	if needsRebuild(a.Err, b.rebuilds) {
		b.outdated = with(b.outdated, i)
		return nil
	}
	consumer := b.state.Policy(r.Key.Consumer)
	if f := claimError(a); f != nil {
		b.class = stats.ClassOf(b.state.Tenant, consumer, r)
		return f
	}
	b.stats.Decided(consumer, r, &a.Answer)
	if a.Completion != nil {
		a.Completion = b.budget.fit(a.Completion)
	}
	b.budget.fitSteps(a.Steps)
	item := &b.slab[i]
	item.reply.Fill(b.items[i], r, &a.Answer, &b.times, b.storedResult)
	item.claim.Claim = &item.reply.Response
	item.result.Result = &item.claim
	return nil
}

// storedResult returns unused storage for one result. The first call allocates it for all items.
func (b *claimBatch) storedResult() *wire.StoredReply {
	if b.stored == nil {
		b.stored = make([]wire.StoredReply, len(b.items))
	}
	r := &b.stored[0]
	b.stored = b.stored[1:]
	return r
}

func (b *claimBatch) fail(i int, f *fault.Fault) {
	recordFailure(&b.stats, b.state, b.items[i], b.class, f)
	b.service.cfg.Meter.ItemFailed(b.call, f)
	b.slab[i].result.Result = &warifuv1.BatchClaimResult_Error{Error: f.Item(b.call.RequestID)}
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

func (b *bodyBudget) fitSteps(steps []claim.StepRecord) {
	for i := range steps {
		if s := &steps[i]; len(s.Result) > b.left {
			s.Result, s.Omitted = nil, claim.BatchBudget
		} else {
			b.left -= len(s.Result)
		}
	}
}
