package claimsvc

import (
	"context"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/storage/claim"
)

// Lookup reads one record and changes nothing.
func (s *Service) Lookup(ctx context.Context, m *warifuv1.LookupRequest) (*warifuv1.LookupResponse, error) {
	call := interceptor.CallFrom(ctx)
	cs := newCallState(ctx, s, call, m)
	cs.PostGrant = true
	key, f := cs.Key(m.GetConsumer(), m.GetEventId())
	if f != nil {
		return nil, f
	}
	call.About(m.GetConsumer(), m.GetEventId())
	if s.cfg.Quotas != nil {
		limits := s.limits(cs.Tenant)
		if n, after := s.cfg.Quotas.TakeItems(cs.Tenant.ID, &limits, 1); n == 0 {
			return nil, interceptor.QuotaFault(quota.ItemsExceeded(&limits, after))
		}
	}
	found, err := s.arbiter.Lookup(ctx, []claim.Key{key})
	if err != nil {
		return nil, apierr.ForRead(err)
	}
	if found[0].Err != nil {
		apierr.NoteFailure(call, found[0].Err)
		return nil, apierr.ForRead(found[0].Err)
	}
	if r := &found[0].Record; r.State != claim.Absent && !r.Expired(found[0].Now) {
		s.noteRecord(cs, &key)
	}
	record := wire.RecordMessage(&found[0].Record, found[0].Now)
	record.Consumer, record.EventId = m.GetConsumer(), key.EventID
	return &warifuv1.LookupResponse{Record: record, ProtocolVersion: wire.ProtocolVersion}, nil
}
