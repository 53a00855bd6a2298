package quota

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// FindingPercent is the percentage of a tenant's quota of keys, bytes or in-doubt events at which a
// finding is raised. The finding stays open until an operator resolves it.
const FindingPercent = 80

type findingDetails struct {
	Quota string `json:"quota"`
	Used  int64  `json:"used"`
	Limit int64  `json:"limit"`
}

func (c *Census) raiseFindings(ctx context.Context, tenants []Tenant) error {
	q, now := c.cfg.Quotas, c.now()
	if month := now.Std().Format("2006-01"); month != c.month {
		c.month = month
		clear(c.raised)
	}
	for _, t := range tenants {
		var used Counts
		e := q.entry(t.ID)
		e.withLock(func() { used = q.used(e, q.monotonic()) })
		for _, level := range []Exceeded{
			{What: Keys, Used: used.Keys, Limit: t.Limits.Keys},
			{What: Bytes, Used: used.Bytes, Limit: t.Limits.Bytes},
			{What: InDoubt, Used: used.InDoubt, Limit: t.Limits.InDoubt},
		} {
			if !nearLimit(level.Used, level.Limit) {
				continue
			}
			if err := c.raise(ctx, t.ID, level, now); err != nil {
				return err
			}
		}
	}
	return nil
}

// nearLimit reports whether usage has reached FindingPercent. A limit of 0 means unlimited.
func nearLimit(used, limit int64) bool {
	return limit > 0 && float64(used) >= float64(limit)*FindingPercent/100
}

// raise reports a nearly full quota, at most once per tenant, quota and calendar month.
func (c *Census) raise(ctx context.Context, tenant claim.TenantID, level Exceeded, now claim.Time) error {
	id := FindingID(tenant, level.What, now)
	if c.raised[id] {
		return nil
	}
	details, err := json.Marshal(findingDetails{level.What.String(), level.Used, level.Limit})
	if err != nil {
		return fmt.Errorf("encode a finding: %w", err)
	}
	f := registry.Finding{ID: id, Tenant: tenant, Kind: "quota." + level.What.String(), State: registry.FindingOpen, Details: details}
	_, err = callWithTimeout(ctx, c.cfg.Registry.Apply, registry.Change{ID: registry.NewID(), Findings: []registry.Write[registry.Finding]{registry.Put(f)}})
	switch {
	case err == nil:
		c.stats.findings.Add(1)
	case !errors.Is(err, registry.ErrConflict): // a conflict means that the finding exists or the tenant is not in the registry
		return err
	}
	c.raised[id] = true
	return nil
}

// FindingID returns the ID of the finding for a nearly full quota. The ID is constant for a
// calendar month, so a resolved finding is not raised again until the next month.
func FindingID(tenant claim.TenantID, what What, at claim.Time) registry.ID {
	return deriveID("finding/"+what.String()+"/"+at.Std().Format("2006-01"), tenant)
}
