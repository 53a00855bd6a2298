package claimsvc

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/warifu/warifu/server/internal/wire"
	settler "github.com/warifu/warifu/server/settle"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// After an outage, clients report their unprotected runs with the Reconcile RPC. The RPC adds no
// findings once a tenant has openFindingsMax open ones, since operators could not review more.
// Responses, metrics and the list of unprotected runs still report every run's outcome. A skipped
// finding can be added later if the client reports the run again.
const openFindingsMax = registry.PageMax

// findingPagesMax limits the scan for open findings.
const findingPagesMax = 10

// listRuns adds the reconciled runs to the list of unprotected runs. If that fails, their results
// are errors, so that the client resends them.
func (s *Service) listRuns(ctx context.Context, cs *callState, rs []wire.Run, out []*reconcileResult) {
	if s.cfg.Registry == nil {
		return
	}
	var runs []settler.ListedRun
	for i, r := range out {
		if r.err == nil {
			runs = append(runs, settler.NewListedRun(rs[i].Claim.Key, rs[i].Claim.Attempt, rs[i].At, r.settlement, &r.record))
		}
	}
	owner := settler.Owner{Tenant: cs.Tenant.ID, Configured: cs.Tenant.Version == 0}
	if err := s.reports.Add(ctx, owner, runs, cs.Now); err != nil {
		for _, r := range out {
			r.err = cmp.Or(r.err, err)
		}
	}
}

// raiseFindings stores a finding for each run that needs an operator's attention. A resent run gets
// the same finding ID. If the finding cannot be stored, the run's result is an error, so that the
// client resends the run.
func (s *Service) raiseFindings(ctx context.Context, cs *callState, rs []wire.Run, out []*reconcileResult) {
	if s.cfg.Registry == nil {
		return
	}
	var indexes []int
	var found []registry.Finding
	known := map[registry.ID]bool{}
	for i, r := range out {
		if r.err != nil || !r.settlement.Doubtful() {
			continue
		}
		f := settler.RunFinding(r.settlement, &rs[i].Run, rs[i].At, &r.record, r.now)
		indexes = append(indexes, i)
		r.finding = f.ID.String()
		if !known[f.ID] {
			known[f.ID], found = true, append(found, f)
		}
	}
	if len(found) == 0 {
		return
	}
	open, err := s.findingIDs(ctx, cs.Tenant.ID, registry.FindingOpen)
	full := len(open) == openFindingsMax
	found = slices.DeleteFunc(found, func(f registry.Finding) bool { return open[f.ID.String()] })
	if err == nil && !full {
		full, err = s.storeFindings(ctx, found)
	}
	for _, i := range indexes {
		switch {
		case open[out[i].finding]: // already stored
		case err != nil:
			out[i].err = err
		case full:
			out[i].finding = ""
		}
	}
}

// findingIDs returns the IDs of a tenant's newest findings, at most openFindingsMax, optionally
// filtered by state.
func (s *Service) findingIDs(ctx context.Context, tenantID claim.TenantID, states ...registry.FindingState) (map[string]bool, error) {
	ids := map[string]bool{}
	q := registry.FindingQuery{Scope: registry.Of(tenantID), States: states, Limit: openFindingsMax}
	for range findingPagesMax {
		page, err := s.cfg.Registry.Findings(ctx, q)
		if err != nil {
			return nil, err
		}
		for i := range page.Findings {
			ids[page.Findings[i].ID.String()] = true
		}
		q.Cursor, q.Limit = page.Cursor, openFindingsMax-len(ids)
		if q.Cursor == nil || q.Limit == 0 {
			break
		}
	}
	return ids, nil
}

// storeFindings inserts the findings that do not exist yet. A finding needs a live tenant row in
// the registry. noTenantRow reports that there is none, because the tenant is defined in the
// configuration file or is being deleted.
//
// If some findings already exist, the insert fails with a conflict that names only one of them. To
// avoid a retry per existing finding, storeFindings lists them after the first conflict.
func (s *Service) storeFindings(ctx context.Context, found []registry.Finding) (noTenantRow bool, err error) {
	listed := false
	for len(found) > 0 {
		n := min(len(found), registry.ChangeRowsMax)
		c := registry.Change{}
		c.ID = registry.NewID()
		for i := range found[:n] {
			c.Findings = append(c.Findings, registry.Put(found[i]))
		}
		_, err := s.cfg.Registry.Apply(ctx, c)
		if errors.Is(err, storage.ErrUnknown) {
			_, err = s.cfg.Registry.Apply(ctx, c) // the change ID makes the retry idempotent
		}
		var conflict *registry.ConflictError
		switch {
		case err == nil:
			found = found[n:]
		case !errors.As(err, &conflict):
			return false, err
		case conflict.Ref.Kind != registry.KindFinding:
			return true, nil
		case listed:
			found = slices.DeleteFunc(found, func(f registry.Finding) bool { return f.ID.String() == conflict.Ref.Name })
		default:
			listed = true
			known, err := s.findingIDs(ctx, found[0].Tenant)
			if err != nil {
				return false, err
			}
			found = slices.DeleteFunc(found, func(f registry.Finding) bool { return known[f.ID.String()] })
		}
	}
	return false, nil
}
