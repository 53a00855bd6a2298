package admin

import (
	"context"
	"encoding/hex"
	"strings"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/settle"
	"github.com/warifu/warifu/storage/registry"
)

var errNoFinding = fault.New(warifuv1.Reason_REASON_NOT_FOUND, "no such finding")

// ListFindings pages through findings.
func (s *tenantService) ListFindings(ctx context.Context, m *warifuv1.ListFindingsRequest) (*warifuv1.ListFindingsResponse, error) {
	actor, err := s.resolveCaller(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	states, filter, err := parseStateFilter(findingStates, m.GetStates())
	if err != nil {
		return nil, err
	}
	p, err := s.parsePage(actor, "findings", m.GetPageSize(), m.GetPageToken(), filter, m.GetKind(), m.GetConsumer())
	if err != nil {
		return nil, err
	}
	if m.GetKind() == settle.KindList {
		p.limit = min(p.limit, listPartsMax)
	}
	q := registry.FindingQuery{Scope: actor.scope(), States: states, Cursor: p.cursor}
	res := &warifuv1.ListFindingsResponse{}
	rechecking, cancel := context.WithTimeout(ctx, recheckTimeout)
	defer cancel()
	for range filteredPagesMax {
		q.Limit = p.limit - len(res.Findings)
		found, err := s.cfg.Registry.Findings(ctx, q)
		if err != nil {
			return nil, listFault(err)
		}
		for i := range found.Findings {
			f := &found.Findings[i]
			if !findingMatches(m, f) {
				continue
			}
			if f.Kind == settle.KindList {
				if err := settle.Recheck(rechecking, s.cfg.Records, f); err != nil {
					s.cfg.Logger.WarnContext(ctx, "cannot compare unprotected runs with their records; listing their earlier results", "error", err)
				}
			}
			res.Findings = append(res.Findings, actor.findingResponse(f))
		}
		if q.Cursor = found.Cursor; q.Cursor == nil || len(res.Findings) == p.limit {
			break
		}
	}
	res.NextPageToken = s.nextPageToken(&p, q.Cursor)
	return res, nil
}

// findingResponse adds the tenant's name, which audit entries leave out because they outlive a purge.
func (s *snapshot) findingResponse(f *registry.Finding) *warifuv1.Finding {
	m := findingMessage(f)
	if t := s.tenants.Get(f.Tenant); t != nil {
		m.Tenant = t.Name
	}
	return m
}

// filteredPagesMax limits the registry pages that one request reads when few findings match.
const filteredPagesMax = 8

// listPartsMax limits a page of the list of unprotected runs, because each part costs a store read.
const listPartsMax = 20

// recheckTimeout limits those reads for one page. It is below the CLI's default timeout, so that a
// locked claims table does not hide the list.
const recheckTimeout = 3 * time.Second

// findingMatches applies the request's filters. A requested kind that ends in a dot, such as
// "reconcile.", matches as a prefix. The parts of the list of unprotected runs need no attention, so
// only their exact kind selects them.
func findingMatches(m *warifuv1.ListFindingsRequest, f *registry.Finding) bool {
	if f.Kind == settle.KindList && m.GetKind() != f.Kind {
		return false
	}
	kind := m.GetKind() == "" || f.Kind == m.GetKind() || strings.HasSuffix(m.GetKind(), ".") && strings.HasPrefix(f.Kind, m.GetKind())
	return kind && (m.GetConsumer() == "" || f.Consumer == m.GetConsumer())
}

// UpdateFinding assigns, resolves or reopens a finding.
func (s *tenantService) UpdateFinding(ctx context.Context, m *warifuv1.UpdateFindingRequest) (*warifuv1.UpdateFindingResponse, error) {
	if err := validateChange(m.GetChange(), true); err != nil {
		return nil, err
	}
	actor, err := s.resolveCaller(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	state, ok := reverseLookup(findingStates, m.GetState())
	if !ok {
		return nil, fault.Invalid("state", "FINDING_STATE_OPEN, ASSIGNED or RESOLVED")
	}
	old, err := s.readFinding(ctx, actor, m.GetId())
	if err != nil {
		return nil, err
	}
	if old.Kind == settle.KindList { // the audit entry would keep its event IDs
		return nil, fault.New(warifuv1.Reason_REASON_PRECONDITION, "this finding is part of the list of unprotected runs, which cannot be changed")
	}
	if err := s.checkInDoubtFinding(ctx, old, state); err != nil {
		return nil, err
	}
	row := *old
	row.State, row.Assignee = state, m.GetAssignee()
	if m.GetChange().GetDryRun() {
		return &warifuv1.UpdateFindingResponse{Finding: actor.findingResponse(&row)}, checkVersion(m.GetChange(), old.Version)
	}
	row.Version = m.GetChange().GetExpectedVersion()
	entry := actor.auditEntry("finding.update", m.GetId(), m.GetChange(), findingMessage(old), findingMessage(&row))
	entry.Tenant = row.Tenant
	err = s.apply(ctx, registry.Change{ID: actor.changeID(m), Findings: []registry.Write[registry.Finding]{registry.Put(row)}, Audit: []registry.AuditEntry{entry}})
	if err != nil {
		return nil, writeFault(err)
	}
	updated, err := afterCommit(s.readFinding(ctx, actor, m.GetId()))
	if err != nil {
		return nil, err
	}
	return &warifuv1.UpdateFindingResponse{Finding: actor.findingResponse(updated)}, nil
}

// findingPagesMax limits the pages of one registry search.
const findingPagesMax = 200

// readFinding searches the caller's scope for the finding with a hex-encoded ID.
func (a *Admin) readFinding(ctx context.Context, actor *caller, text string) (*registry.Finding, error) {
	var id registry.ID
	if len(text) != hex.EncodedLen(len(id)) || id.UnmarshalText([]byte(text)) != nil {
		return nil, errNoFinding
	}
	q := registry.FindingQuery{Scope: actor.scope(), Limit: registry.PageMax, Wanted: id}
	for range findingPagesMax {
		p, err := a.cfg.Registry.Findings(ctx, q)
		if err != nil {
			return nil, readFault(err)
		}
		for i := range p.Findings {
			if p.Findings[i].ID == id {
				return &p.Findings[i], nil
			}
		}
		if q.Cursor = p.Cursor; q.Cursor == nil {
			break
		}
	}
	return nil, errNoFinding
}
