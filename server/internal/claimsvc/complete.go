package claimsvc

import (
	"context"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/storage/claim"
)

// Complete stores the outcome of a granted attempt.
func (s *Service) Complete(ctx context.Context, m *warifuv1.CompleteRequest) (*warifuv1.CompleteResponse, error) {
	call := interceptor.CallFrom(ctx)
	cs := newCallState(ctx, s, call, m)
	cs.PostGrant = true
	ts := make([]claim.Transition, 1)
	f := cs.Complete(m, &ts[0])
	if s.readGrants(ctx, cs) {
		f = cs.Complete(m, &ts[0])
	}
	if f != nil {
		return nil, f
	}
	call.About(m.GetConsumer(), m.GetEventId())
	r := s.transition(ctx, cs, ts)[0]
	s.cfg.Metrics.Transition(claim.Complete, &r)
	if r.Err != nil {
		return nil, apierr.ForWrite(r.Err)
	}
	reply := &wire.CompleteReply{}
	reply.Fill(m, &r.Reply)
	return &reply.Response, nil
}

// completeItem holds an item's response and its nested messages in one allocation.
type completeItem struct {
	result   warifuv1.BatchCompleteResult
	complete warifuv1.BatchCompleteResult_Complete
	reply    wire.CompleteReply
}

// BatchComplete completes each item independently. An invalid item does not fail the others.
func (s *Service) BatchComplete(ctx context.Context, m *warifuv1.BatchCompleteRequest) (*warifuv1.BatchCompleteResponse, error) {
	call := interceptor.CallFrom(ctx)
	items := m.GetItems()
	if f := checkBatch(ctx, m, len(items)); f != nil {
		return nil, f
	}
	call.Items(len(items))
	slab := make([]completeItem, len(items))
	results := make([]*warifuv1.BatchCompleteResult, len(items))
	for i := range slab {
		results[i] = &slab[i].result
	}
	fail := func(i int, f *fault.Fault) {
		slab[i].result.Result = &warifuv1.BatchCompleteResult_Error{Error: f.Item(call.RequestID)}
	}
	cs := newCallState(ctx, s, call, items...)
	cs.PostGrant = true
	runTransitionBatch(ctx, s, cs, claim.Complete, items, cs.Complete, fail, func(i int, r *claim.Reply) {
		item := &slab[i]
		item.reply.Fill(items[i], r)
		item.complete.Complete = &item.reply.Response
		item.result.Result = &item.complete
	})
	return &warifuv1.BatchCompleteResponse{Results: results}, nil
}
