package admin

import (
	"context"
	"encoding/hex"
	"errors"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/redelivery"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

var errNoFinding = fault.New(warifuv1.Reason_REASON_NOT_FOUND, "no such finding")

// ListAudit pages through the audit log.
func (a *tenantService) ListAudit(ctx context.Context, m *warifuv1.ListAuditRequest) (*warifuv1.ListAuditResponse, error) {
	w, err := a.resolveCaller(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	q := registry.AuditQuery{Scope: w.scope()}
	if q.From, err = parseTimeBound("from", m.GetFrom()); err != nil {
		return nil, err
	}
	if q.Until, err = parseTimeBound("until", m.GetUntil()); err != nil {
		return nil, err
	}
	p, err := a.parsePage(w, "audit", m.GetPageSize(), m.GetPageToken(), strconv.FormatInt(int64(q.From), 10), strconv.FormatInt(int64(q.Until), 10))
	if err != nil {
		return nil, err
	}
	q.Cursor, q.Limit = p.cursor, p.limit
	found, err := a.cfg.Registry.Audit(ctx, q)
	if err != nil {
		return nil, listFault(err)
	}
	res := &warifuv1.ListAuditResponse{NextPageToken: a.nextPageToken(&p, found.Cursor)}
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

// listFault is like readFault, but reports an invalid query as the caller's error.
func listFault(err error) error {
	var invalid *registry.InvalidError
	if errors.As(err, &invalid) {
		return fault.InvalidBecause(invalid.Field, invalid.Rule).WithCause(err)
	}
	return readFault(err)
}

// ListFindings pages through findings.
func (a *tenantService) ListFindings(ctx context.Context, m *warifuv1.ListFindingsRequest) (*warifuv1.ListFindingsResponse, error) {
	w, err := a.resolveCaller(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	states, filter, err := parseStateFilter(findingStates, m.GetStates())
	if err != nil {
		return nil, err
	}
	p, err := a.parsePage(w, "findings", m.GetPageSize(), m.GetPageToken(), filter, m.GetKind(), m.GetConsumer())
	if err != nil {
		return nil, err
	}
	q := registry.FindingQuery{Scope: w.scope(), States: states, Cursor: p.cursor}
	res := &warifuv1.ListFindingsResponse{}
	for range filteredPagesMax {
		q.Limit = p.limit - len(res.Findings)
		found, err := a.cfg.Registry.Findings(ctx, q)
		if err != nil {
			return nil, listFault(err)
		}
		for i := range found.Findings {
			if f := &found.Findings[i]; findingMatches(m, f) {
				res.Findings = append(res.Findings, findingMessage(f))
			}
		}
		if q.Cursor = found.Cursor; q.Cursor == nil || len(res.Findings) == p.limit {
			break
		}
	}
	res.NextPageToken = a.nextPageToken(&p, q.Cursor)
	return res, nil
}

// filteredPagesMax bounds the pages that one call of a filtered list reads.
const filteredPagesMax = 8

// findingMatches applies the request's filters. A kind that ends in a dot is a prefix.
func findingMatches(m *warifuv1.ListFindingsRequest, f *registry.Finding) bool {
	kind := m.GetKind() == "" || f.Kind == m.GetKind() || strings.HasSuffix(m.GetKind(), ".") && strings.HasPrefix(f.Kind, m.GetKind())
	return kind && (m.GetConsumer() == "" || f.Consumer == m.GetConsumer())
}

// parseStateFilter converts API states to registry states. filter is a canonical form of the set,
// to which page tokens are bound.
func parseStateFilter[R ~uint8, W ~int32](known map[R]W, requested []W) (states []R, filter string, err error) {
	for i, s := range requested {
		r, ok := reverseLookup(known, s)
		if !ok {
			return nil, "", fault.Invalid("states["+strconv.Itoa(i)+"]", "a known state")
		}
		if !slices.Contains(states, r) {
			states = append(states, r)
		}
	}
	slices.Sort(states)
	for _, r := range states {
		filter += string(rune('0' + r))
	}
	return states, filter, nil
}

// UpdateFinding assigns, resolves or reopens a finding.
func (a *tenantService) UpdateFinding(ctx context.Context, m *warifuv1.UpdateFindingRequest) (*warifuv1.UpdateFindingResponse, error) {
	if err := validateChange(m.GetChange(), true); err != nil {
		return nil, err
	}
	w, err := a.resolveCaller(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	state, ok := reverseLookup(findingStates, m.GetState())
	if !ok {
		return nil, fault.Invalid("state", "FINDING_STATE_OPEN, ASSIGNED or RESOLVED")
	}
	old, err := a.readFinding(ctx, w, m.GetId())
	if err != nil {
		return nil, err
	}
	row := *old
	row.State, row.Assignee = state, m.GetAssignee()
	if m.GetChange().GetDryRun() {
		return &warifuv1.UpdateFindingResponse{Finding: findingMessage(&row)}, checkVersion(m.GetChange(), old.Version)
	}
	row.Version = m.GetChange().GetExpectedVersion()
	entry := w.auditEntry("finding.update", m.GetId(), m.GetChange(), findingMessage(old), findingMessage(&row))
	entry.Tenant = row.Tenant
	err = a.apply(ctx, registry.Change{ID: w.changeID(m), Findings: []registry.Write[registry.Finding]{registry.Put(row)}, Audit: []registry.AuditEntry{entry}})
	if err != nil {
		return nil, writeFault(err)
	}
	now, err := afterCommit(a.readFinding(ctx, w, m.GetId()))
	if err != nil {
		return nil, err
	}
	return &warifuv1.UpdateFindingResponse{Finding: findingMessage(now)}, nil
}

// findingPagesMax limits the pages that readFinding searches.
const findingPagesMax = 200

// readFinding searches the caller's scope for the finding with a hex-encoded ID.
func (a *Admin) readFinding(ctx context.Context, w *caller, text string) (*registry.Finding, error) {
	var id registry.ID
	if len(text) != hex.EncodedLen(len(id)) || id.UnmarshalText([]byte(text)) != nil {
		return nil, errNoFinding
	}
	q := registry.FindingQuery{Scope: w.scope(), Limit: registry.PageMax}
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

// ListJobs pages through background jobs.
func (a *platformService) ListJobs(ctx context.Context, m *warifuv1.ListJobsRequest) (*warifuv1.ListJobsResponse, error) {
	w, err := a.resolveCaller(ctx, "")
	if err != nil {
		return nil, err
	}
	states, filter, err := parseStateFilter(jobStates, m.GetStates())
	if err != nil {
		return nil, err
	}
	p, err := a.parsePage(w, "jobs", m.GetPageSize(), m.GetPageToken(), filter)
	if err != nil {
		return nil, err
	}
	found, err := a.cfg.Registry.Jobs(ctx, registry.JobQuery{Scope: w.scope(), States: states, Cursor: p.cursor, Limit: p.limit})
	if err != nil {
		return nil, listFault(err)
	}
	res := &warifuv1.ListJobsResponse{NextPageToken: a.nextPageToken(&p, found.Cursor)}
	for i := range found.Jobs {
		if k := found.Jobs[i].Kind; k == quota.JobKind || k == redelivery.JobKind {
			continue // these rows store statistics and are not real jobs
		}
		res.Jobs = append(res.Jobs, jobMessage(&found.Jobs[i]))
	}
	return res, nil
}
