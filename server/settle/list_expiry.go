package settle

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

const (
	// ListRetention is how long the list of unprotected runs names a run. Without a limit, every
	// outage would keep its event IDs in the registry for ever.
	ListRetention = 90 * 24 * time.Hour
	// A server looks for expired parts expiryDelay after its start, and then every expiryPeriod.
	expiryDelay  = time.Hour
	expiryPeriod = 24 * time.Hour
	// expiryPagesMax bounds one pass, which then covers a million findings.
	expiryPagesMax = 5000
)

// ExpireLists deletes the parts of the list that are older than ListRetention. Several servers can
// call it at once.
func (s *Settler) ExpireLists(ctx context.Context) error {
	before := claim.FromTime(s.cfg.Clock().Add(-ListRetention))
	q := registry.FindingQuery{Scope: registry.Platform(), States: []registry.FindingState{registry.FindingResolved}, Limit: registry.ChangeRowsMax}
	for range expiryPagesMax {
		var page registry.FindingPage
		err := s.withRetries(ctx, func(ctx context.Context) (err error) {
			page, err = s.cfg.Registry.Findings(ctx, q)
			return err
		})
		if err == nil {
			err = s.deleteParts(ctx, page.Findings, before)
		}
		if err != nil {
			return fmt.Errorf("settle: delete old lists: %w", err)
		}
		if q.Cursor = page.Cursor; q.Cursor == nil {
			break
		}
	}
	return nil
}

func (s *Settler) deleteParts(ctx context.Context, findings []registry.Finding, before claim.Time) error {
	expired := map[claim.TenantID][]registry.Write[registry.Finding]{}
	for i := range findings {
		if f := &findings[i]; f.Kind == KindList && f.Created < before {
			expired[f.Tenant] = append(expired[f.Tenant], registry.Delete(*f))
		}
	}
	for _, tenant := range slices.Sorted(maps.Keys(expired)) {
		err := s.apply(ctx, registry.Change{ID: registry.NewID(), Findings: expired[tenant], Audit: []registry.AuditEntry{{
			Tenant: tenant, Actor: Actor, Action: "journal.expire", Reason: "unprotected runs are listed for a limited time",
		}}})
		if err = ignoreConflict(err); err != nil { // another server was first
			return err
		}
	}
	return nil
}
