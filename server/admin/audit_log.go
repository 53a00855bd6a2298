package admin

import (
	"context"
	"strconv"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// ListAudit pages through the audit log.
func (s *tenantService) ListAudit(ctx context.Context, m *warifuv1.ListAuditRequest) (*warifuv1.ListAuditResponse, error) {
	actor, err := s.resolveCaller(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	q := registry.AuditQuery{Scope: actor.scope()}
	if q.From, err = parseTimeBound("from", m.GetFrom()); err != nil {
		return nil, err
	}
	if q.Until, err = parseTimeBound("until", m.GetUntil()); err != nil {
		return nil, err
	}
	p, err := s.parsePage(actor, "audit", m.GetPageSize(), m.GetPageToken(), strconv.FormatInt(int64(q.From), 10), strconv.FormatInt(int64(q.Until), 10))
	if err != nil {
		return nil, err
	}
	q.Cursor, q.Limit = p.cursor, p.limit
	found, err := s.cfg.Registry.Audit(ctx, q)
	if err != nil {
		return nil, listFault(err)
	}
	res := &warifuv1.ListAuditResponse{NextPageToken: s.nextPageToken(&p, found.Cursor)}
	for i := range found.Entries {
		res.Entries = append(res.Entries, auditMessage(&found.Entries[i]))
	}
	return res, nil
}

// parseTimeBound validates one end of a time range. It returns 0 if t is unset.
func parseTimeBound(field string, t *timestamppb.Timestamp) (claim.Time, error) {
	if t == nil {
		return 0, nil
	}
	if t.CheckValid() != nil || t.AsTime().Unix() < 0 {
		return 0, fault.Invalid(field, "a valid time after 1970-01-01T00:00:00Z")
	}
	return claim.FromTime(t.AsTime()), nil
}
