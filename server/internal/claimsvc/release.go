package claimsvc

import (
	"context"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/storage/claim"
)

// Release gives up a grant without completing it, so that another attempt can claim the event.
func (s *Service) Release(ctx context.Context, m *warifuv1.ReleaseRequest) (*warifuv1.ReleaseResponse, error) {
	call := interceptor.CallFrom(ctx)
	cs := newCallState(ctx, s, call, m)
	cs.PostGrant = true
	ts := []claim.Transition{{Kind: claim.Release}}
	if f := cs.Owner(&ts[0], m.GetConsumer(), m.GetEventId(), m.GetAttemptId(), m.GetFence()); f != nil {
		return nil, f
	}
	call.About(m.GetConsumer(), m.GetEventId())
	r := s.transition(ctx, cs, ts)[0]
	s.cfg.Metrics.Transition(claim.Release, &r)
	if r.Err != nil {
		return nil, apierr.ForWrite(r.Err)
	}
	return &warifuv1.ReleaseResponse{
		Status: wire.Status(r.Status), State: wire.State(r.State),
		Consumer: m.GetConsumer(), EventId: m.GetEventId(), ProtocolVersion: wire.ProtocolVersion,
	}, nil
}
