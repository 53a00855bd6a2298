package admin

import (
	"cmp"
	"context"
	"fmt"

	"github.com/warifu/warifu/server/redelivery"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// windowChangeNotes reports how many observed redeliveries would have missed a consumer's new
// window. Unavailable statistics produce a note and do not block the change.
func (a *Admin) windowChangeNotes(ctx context.Context, before, row *registry.Consumer) []string {
	now := cmp.Or(row.Window, claim.WindowDefault)
	if a.cfg.Redeliveries == nil || before == nil || before.Retired || now == cmp.Or(before.Window, claim.WindowDefault) {
		return nil
	}
	seen, err := a.cfg.Redeliveries.Observed(ctx, row.Tenant, row.Name)
	if err != nil {
		a.cfg.Logger.WarnContext(ctx, "cannot read redelivery statistics", "error", err)
		return []string{"redelivery statistics are unavailable, so the effect of the new window is unknown"}
	}
	total := seen.Ages.Total()
	if total == 0 {
		return nil
	}
	least, most := seen.Ages.Beyond(now)
	count := fmt.Sprint(most)
	if least != most {
		count = fmt.Sprintf("%d to %d", least, most)
	}
	return []string{fmt.Sprintf("of %d redeliveries observed since %s, %s would have arrived after the new window of %v",
		total, seen.Since.Std().Format("2006-01-02"), count, now)}
}

// purgeRedeliveryStats clears a tenant's redelivery statistics, which name its consumers.
func (a *Admin) purgeRedeliveryStats(ctx context.Context, t claim.TenantID) error {
	c := registry.Change{ID: registry.NewID()}
	q := registry.JobQuery{Scope: registry.Of(t), Limit: registry.PageMax}
	for range findingPagesMax {
		page, err := a.cfg.Registry.Jobs(ctx, q)
		if err != nil {
			return err
		}
		for _, j := range page.Jobs {
			if j.Kind == redelivery.JobKind && j.Params != nil {
				j.Params = nil
				c.Jobs = append(c.Jobs, registry.Put(j))
			}
		}
		if q.Cursor = page.Cursor; q.Cursor == nil {
			break
		}
	}
	if len(c.Jobs) == 0 {
		return nil
	}
	if err := a.apply(ctx, c); err != nil {
		return fmt.Errorf("clear redelivery statistics: %w", err)
	}
	return nil
}
