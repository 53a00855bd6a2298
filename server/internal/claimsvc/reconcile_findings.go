package claimsvc

import (
	"context"
	"errors"
	"slices"

	"github.com/warifu/warifu/server/internal/wire"
	settler "github.com/warifu/warifu/server/settle"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// openFindingsMax is how many open findings a tenant has when runs raise no more:
// whoever looks at none of so many is not helped by another. Answers and metrics
// still say what became of each run, and one that is sent again when there is room
// is raised then.
const openFindingsMax = registry.PageMax

// findingPagesMax bounds how far open findings are looked for among many that are
// not.
const findingPagesMax = 10

// raiseFindings stores a finding for each run that a person has to look at. The same run
// is raised once, whoever sends it how often, and named each time. What cannot be
// stored makes the answer of its item unknown: it is sent again, and raised then.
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
		case open[out[i].finding]: // nothing was to be stored
		case err != nil:
			out[i].err = err
		case full:
			out[i].finding = ""
		}
	}
}

// findingIDs returns the IDs of a tenant's newest findings in these states, of all
// where none is given: openFindingsMax at most.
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

// storeFindings stores the findings that are not there yet. homeless says that the tenant
// has no row to belong to: it is one of the configuration, or being deleted.
//
// A change names one row that it conflicts with. So that a batch whose findings were
// resolved costs no change for each of them, the first conflict has all be looked up.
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
			_, err = s.cfg.Registry.Apply(ctx, c) // its ID makes it one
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
