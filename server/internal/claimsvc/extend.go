package claimsvc

import (
	"context"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/storage/claim"
)

// extendItem holds an item's response and its nested messages in one allocation.
type extendItem struct {
	result    warifuv1.ExtendResult
	extend    warifuv1.ExtendResult_Extend
	answer    warifuv1.ExtendAnswer
	remaining durationpb.Duration
}

// Extend renews the live lease of each item independently.
func (s *Service) Extend(ctx context.Context, m *warifuv1.ExtendRequest) (*warifuv1.ExtendResponse, error) {
	call := interceptor.CallFrom(ctx)
	items := m.GetItems()
	if f := checkBatch(ctx, m, len(items)); f != nil {
		return nil, f
	}
	call.Items(len(items))
	slab := make([]extendItem, len(items))
	results := make([]*warifuv1.ExtendResult, len(items))
	for i := range slab {
		results[i] = &slab[i].result
	}
	fail := func(i int, f *fault.Fault) {
		slab[i].result.Result = &warifuv1.ExtendResult_Error{Error: f.Item(call.RequestID)}
	}
	cs := newCallState(ctx, s, call, items...)
	cs.PostGrant = true
	runTransitionBatch(ctx, s, cs, claim.Extend, items, cs.Extend, fail, func(i int, r *claim.Reply) { slab[i].fill(items[i], r) })
	return &warifuv1.ExtendResponse{Results: results, ProtocolVersion: wire.ProtocolVersion}, nil
}

func (out *extendItem) fill(m *warifuv1.ExtendItem, r *claim.Reply) {
	out.answer.Status, out.answer.State = wire.Status(r.Status), wire.State(r.State)
	out.answer.Consumer, out.answer.EventId = m.GetConsumer(), m.GetEventId()
	if r.Status == claim.OK {
		wire.SetDuration(&out.remaining, r.Lease)
		out.answer.LeaseRemaining = &out.remaining
	}
	out.extend.Extend = &out.answer
	out.result.Result = &out.extend
}
