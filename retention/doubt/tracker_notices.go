package doubt

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// notice asks for an early update of a tenant's findings.
func (t *Tracker) notice(tenant claim.TenantID) {
	now := t.cfg.Clock()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.noticed[tenant] = now
}

func (t *Tracker) noticedTenants() []claim.TenantID {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Sorted(maps.Keys(t.mu.noticed))
}

// clearNotice forgets a notice, unless it is newer than the state that was counted.
func (t *Tracker) clearNotice(tenant claim.TenantID, countedAsOf time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.mu.noticed[tenant].After(countedAsOf) {
		delete(t.mu.noticed, tenant)
	}
}

func (t *Tracker) updateNoticed(ctx context.Context) error {
	t.clearUnknownNotices(t.cfg.Tenants())
	return t.updateFindings(ctx, t.noticedTenants())
}

// clearUnknownNotices drops the notices of tenants that do not count, such as deleted ones.
func (t *Tracker) clearUnknownNotices(tenants []claim.TenantID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.mu.noticed, func(id claim.TenantID, _ time.Time) bool { return !slices.Contains(tenants, id) })
}
