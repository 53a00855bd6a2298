package doubt

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

const (
	// findingWritesMax limits one update of a tenant's findings. The next update continues.
	findingWritesMax = 200
	// trackerPagesMax limits the pages of one listing of findings.
	trackerPagesMax = 2000
)

// consumerFindings holds a tenant's in_doubt findings by consumer.
type consumerFindings map[string]registry.Finding

// findingChanges returns the rows to write so that exactly the consumers with claims in doubt have an
// unresolved finding, with their count. Changes of state come first.
func findingChanges(tenant claim.TenantID, stored consumerFindings, waiting map[string]details) []registry.Finding {
	var opened, closed, recounted []registry.Finding
	for _, consumer := range slices.Sorted(maps.Keys(waiting)) {
		f, exists := stored[consumer]
		switch {
		case !exists || f.State == registry.FindingResolved:
			id := findingKey{FindingKind, tenant, consumer}.id()
			f = registry.Finding{Head: f.Head, ID: id, Tenant: tenant, Kind: FindingKind, Consumer: consumer, State: registry.FindingOpen}
			opened = append(opened, withDetails(f, waiting[consumer]))
		case !hasDetails(&f, waiting[consumer]):
			recounted = append(recounted, withDetails(f, waiting[consumer]))
		}
	}
	for _, consumer := range slices.Sorted(maps.Keys(stored)) {
		f := stored[consumer]
		if f.State != registry.FindingResolved && waiting[consumer].Count == 0 {
			f.State = registry.FindingResolved
			closed = append(closed, withDetails(f, details{}))
		}
	}
	return slices.Concat(opened, closed, recounted)
}

func hasDetails(f *registry.Finding, want details) bool {
	var got details
	return json.Unmarshal(f.Details, &got) == nil && got == want
}

func withDetails(f registry.Finding, d details) registry.Finding {
	f.Details, _ = json.Marshal(d) //nolint:errchkjson // these field types always marshal
	return f
}

// updateFindings makes the tenants' findings agree with their claims. It stops when the registry is
// unavailable, and otherwise returns the last failure.
func (t *Tracker) updateFindings(ctx context.Context, tenants []claim.TenantID) (last error) {
	for _, tenant := range tenants {
		err := t.updateTenantFindings(ctx, tenant)
		if errors.Is(err, errLeaseUnknown) || ctx.Err() != nil {
			return err
		}
		if err != nil {
			last = err
		}
	}
	return last
}

// updateTenantFindings reads the findings before it counts, and writes them at the version it read.
// A count therefore never replaces one that another server made later.
func (t *Tracker) updateTenantFindings(ctx context.Context, tenant claim.TenantID) error {
	stored, err := t.readFindings(ctx, registry.Of(tenant))
	if err != nil {
		return err
	}
	c, err := t.count(ctx, tenant)
	if err != nil {
		return err
	}
	changes := findingChanges(tenant, stored[tenant], c.consumers)
	var invalid error
	for i := range changes[:min(len(changes), findingWritesMax)] {
		err := t.writeFinding(ctx, &changes[i])
		switch {
		case errors.Is(err, registry.ErrConflict) && changes[i].Version == 0:
			// Another server has created it, and the lease holder takes over. Or the tenant is from the
			// configuration file, and cannot have findings.
			t.clearNotice(tenant, c.asOf)
			return nil
		case errors.Is(err, registry.ErrConflict): // the next update reads it again
			return nil
		case errors.Is(err, registry.ErrInvalid): // an unreadable row must not block the others
			invalid = err
		case err != nil:
			return err
		}
	}
	if len(changes) <= findingWritesMax {
		t.clearNotice(tenant, c.asOf)
	}
	return invalid
}

// writeFinding writes no audit entry, because the actions on the claims have theirs.
func (t *Tracker) writeFinding(ctx context.Context, f *registry.Finding) error {
	if err := t.keepLease(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, storeCallTimeout)
	defer cancel()
	change := registry.Change{ID: registry.NewID(), Findings: []registry.Write[registry.Finding]{registry.Put(*f)}}
	if _, err := leasejob.Apply(ctx, t.cfg.Registry, t.cfg.Pause, change); err != nil {
		return fmt.Errorf("write a finding: %w", err)
	}
	return nil
}

// readFindings returns the in_doubt findings in the given states, or in all. After a failure, it
// also returns those that it has read.
func (t *Tracker) readFindings(ctx context.Context, scope registry.Scope, states ...registry.FindingState) (map[claim.TenantID]consumerFindings, error) {
	found := map[claim.TenantID]consumerFindings{}
	query := registry.FindingQuery{Scope: scope, States: states, Limit: registry.PageMax}
	for range trackerPagesMax {
		if err := t.keepLease(ctx); err != nil {
			return found, err
		}
		callCtx, cancel := context.WithTimeout(ctx, storeCallTimeout)
		page, err := t.cfg.Registry.Findings(callCtx, query)
		cancel()
		if err != nil {
			return found, fmt.Errorf("list findings: %w", err)
		}
		for i := range page.Findings {
			f := &page.Findings[i]
			if f.Kind != FindingKind {
				continue
			}
			if found[f.Tenant] == nil {
				found[f.Tenant] = consumerFindings{}
			}
			found[f.Tenant][f.Consumer] = *f
		}
		if query.Cursor = page.Cursor; query.Cursor == nil {
			return found, nil
		}
	}
	return found, errors.New("list findings: there are too many")
}
