package claimsvc

import (
	"context"
	"fmt"
	"sync"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/storage/claim"
)

var saveScratch sync.Pool // holds *scratch[arbiter.Save]

// Save stores the progress of each item independently. An invalid item does not fail the others.
func (s *Service) Save(ctx context.Context, m *warifuv1.SaveRequest) (*warifuv1.SaveResponse, error) {
	call := interceptor.CallFrom(ctx)
	items := m.GetItems()
	if f := checkBatch(ctx, m, len(items)); f != nil {
		return nil, f
	}
	call.Items(len(items))
	results := make([]*warifuv1.SaveResult, len(items))
	cs := newCallState(ctx, s, call, items...)
	cs.PostGrant = true
	b := batch[*warifuv1.SaveItem, arbiter.Save, arbiter.Replied]{
		scratchPool: &saveScratch, validate: cs.Save,
		execute: func(saves []arbiter.Save) []arbiter.Replied { return s.save(ctx, cs, saves) },
		fail: func(i int, f *fault.Fault) {
			s.cfg.Meter.ItemFailed(call, f)
			results[i] = &warifuv1.SaveResult{Result: &warifuv1.SaveResult_Error{Error: f.Item(call.RequestID)}}
		},
		respond: func(i int, save *arbiter.Save, r *arbiter.Replied) *fault.Fault {
			if r.Status == claim.TooManySteps {
				return wire.TooManySteps(fmt.Sprintf("items[%d].steps", i))
			}
			s.cfg.Metrics.Save(save, r)
			if r.Err != nil {
				return apierr.ForWrite(r.Err)
			}
			results[i] = &warifuv1.SaveResult{Result: &warifuv1.SaveResult_Save{Save: &warifuv1.SaveAnswer{
				Status: wire.Status(r.Status), State: wire.State(r.State), Consumer: items[i].GetConsumer(), EventId: items[i].GetEventId(),
			}}}
			return nil
		},
	}
	b.run(items)
	return &warifuv1.SaveResponse{Results: results, ProtocolVersion: wire.ProtocolVersion}, nil
}

// save applies saves. Like releases, they count against the tenant's rate limit, but are never
// rejected for exceeding it.
func (s *Service) save(ctx context.Context, cs *callState, saves []arbiter.Save) []arbiter.Replied {
	s.charge(cs, len(saves))
	rs := s.arbiter.Save(ctx, saves)
	for i := range saves {
		s.noteReply(ctx, cs, &saves[i].Key, &rs[i])
		if s.cfg.Quotas != nil && saves[i].Release && (rs[i].State == claim.Released || rs[i].State == claim.InDoubt) {
			s.cfg.Quotas.NoteTransition(cs.Tenant.ID, &claim.Transition{Kind: claim.Release, Key: saves[i].Key}, &rs[i].Reply)
		}
	}
	return rs
}
