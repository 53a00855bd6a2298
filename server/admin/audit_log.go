package admin

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

var limitAuditFilter = fmt.Sprintf("at most %d bytes", registry.TextBytesMax)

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
	match, err := auditMatcher(m)
	if err != nil {
		return nil, err
	}
	// Tokens are not bound to the action and actor, so that they stay valid on servers that ignore both.
	p, err := s.parsePage(actor, "audit", m.GetPageSize(), m.GetPageToken(), strconv.FormatInt(int64(q.From), 10), strconv.FormatInt(int64(q.Until), 10))
	if err != nil {
		return nil, err
	}
	q.Cursor, q.Limit = p.cursor, p.limit
	if m.GetAction() != "" || m.GetActor() != "" {
		q.Limit = registry.PageMax
	}
	res := &warifuv1.ListAuditResponse{}
	for range filteredPagesMax {
		found, err := s.readAudit(ctx, q, match, p.limit-len(res.Entries))
		if err != nil {
			return nil, listFault(err)
		}
		for i := range found.Entries {
			res.Scanned++
			if e := &found.Entries[i]; match(e) {
				res.Entries = append(res.Entries, auditMessage(e))
			}
		}
		if q.Cursor = found.Cursor; q.Cursor == nil || len(res.Entries) == p.limit {
			break
		}
	}
	res.NextPageToken = s.nextPageToken(&p, q.Cursor)
	return res, nil
}

// auditMatcher validates the action and actor filters, and returns their test.
func auditMatcher(m *warifuv1.ListAuditRequest) (func(*registry.AuditEntry) bool, error) {
	if len(m.GetAction()) > registry.TextBytesMax {
		return nil, fault.Invalid("action", limitAuditFilter)
	}
	if len(m.GetActor()) > registry.TextBytesMax {
		return nil, fault.Invalid("actor", limitAuditFilter)
	}
	action, actor := strings.ToLower(m.GetAction()), strings.ToLower(m.GetActor())
	return func(e *registry.AuditEntry) bool {
		return strings.Contains(strings.ToLower(e.Action), action) && strings.Contains(strings.ToLower(e.Actor), actor)
	}, nil
}

// readAudit reads a page that has at most room matches. A cursor can only point at the end of a page,
// so a page with more matches is read again, shorter.
func (a *Admin) readAudit(ctx context.Context, q registry.AuditQuery, match func(*registry.AuditEntry) bool, room int) (registry.AuditPage, error) {
	found, err := a.cfg.Registry.Audit(ctx, q)
	if err != nil {
		return found, err
	}
	if q.Limit = entriesThatFit(found.Entries, match, room); q.Limit == len(found.Entries) {
		return found, nil
	}
	found, err = a.cfg.Registry.Audit(ctx, q)
	if err != nil || entriesThatFit(found.Entries, match, room) == len(found.Entries) {
		return found, err
	}
	q.Limit = room // matching entries were added meanwhile; this many always fit
	return a.cfg.Registry.Audit(ctx, q)
}

// entriesThatFit returns the length of the longest prefix with at most room matches.
func entriesThatFit(entries []registry.AuditEntry, match func(*registry.AuditEntry) bool, room int) int {
	for i := range entries {
		if match(&entries[i]) {
			room--
		}
		if room < 0 {
			return i
		}
	}
	return len(entries)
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
