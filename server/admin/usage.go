package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// GetUsage returns a tenant's usage and quotas.
func (s *tenantService) GetUsage(ctx context.Context, m *warifuv1.GetUsageRequest) (*warifuv1.GetUsageResponse, error) {
	actor, err := s.tenantCaller(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	s.refreshUsage(ctx, actor.tenant.ID)
	u, known := s.usage(actor.tenant)
	res := &warifuv1.GetUsageResponse{TenantVersion: actor.tenant.Version, Usage: []*warifuv1.Usage{
		{What: quota.Requests.String(), Used: int64(u.RequestsPerSecond), Limit: u.Limits.Requests},
		{What: quota.Items.String(), Used: int64(u.ItemsPerSecond), Limit: u.Limits.Items},
		{What: quota.LiveLeases.String(), Used: u.Live, Limit: u.Limits.LiveLeases},
		{What: quota.Keys.String(), Used: u.Keys, Limit: u.Limits.Keys},
		{What: quota.Bytes.String(), Used: u.Bytes, Limit: u.Limits.Bytes},
		{What: quota.InDoubt.String(), Used: u.InDoubt, Limit: u.Limits.InDoubt},
	}}
	if !known {
		return res, nil
	}
	res.CountedAt = optionalTimestamp(u.Report.Began)
	lines := append(slices.Clone(u.Report.Consumers), quota.Consumer{Counts: u.Report.Rest})
	for _, c := range lines {
		if c.Counts != (quota.Counts{}) {
			res.Consumers = append(res.Consumers, &warifuv1.ConsumerUsage{
				Consumer: c.Name, RetainedKeys: c.Keys, LiveLeases: c.Live, InDoubt: c.InDoubt, StoredBytes: c.Bytes,
			})
		}
	}
	return res, nil
}

// overQuotaNotes describes each quota that is below the tenant's current usage.
func (a *Admin) overQuotaNotes(ctx context.Context, t *registry.Tenant) []string {
	a.refreshUsage(ctx, t.ID)
	u, known := a.usage(t)
	if !known {
		return nil
	}
	var notes []string
	for _, q := range []struct {
		name       string
		used, most int64
	}{
		{"live leases", u.Live, u.Limits.LiveLeases}, {"retained keys", u.Keys, u.Limits.Keys},
		{"stored bytes", u.Bytes, u.Limits.Bytes}, {"claims in doubt", u.InDoubt, u.Limits.InDoubt},
	} {
		if q.most > 0 && q.used > q.most {
			notes = append(notes, fmt.Sprintf("%d %s exceed the new quota of %d; new claims are rejected, and existing records remain", q.used, q.name, q.most))
		}
	}
	return notes
}

// refreshTimeout bounds the store reads of a request for usage.
const refreshTimeout = 2 * time.Second

// refreshUsage reloads a tenant's usage. On failure, the cached counts remain.
func (a *Admin) refreshUsage(ctx context.Context, id claim.TenantID) {
	if a.cfg.Quotas == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	if err := a.cfg.Quotas.Refresh(ctx, id); err != nil {
		a.cfg.Logger.WarnContext(ctx, "cannot refresh usage; reporting earlier counts", "error", err)
	}
}

// usage returns a tenant's cached usage. The bool is false until the usage audit, a background job
// that counts records, has counted this tenant once.
func (a *Admin) usage(t *registry.Tenant) (quota.Usage, bool) {
	limits := a.cfg.QuotaDefaults.Resolve(t.Limits)
	if a.cfg.Quotas == nil {
		return quota.Usage{Limits: limits}, false
	}
	u := a.cfg.Quotas.Usage(t.ID, &limits)
	return u, u.Report != nil
}

// consequence describes the impact of an admin change: the given notes, plus the counts of the
// affected records. It counts the consumer's records, or the whole tenant's if consumer is empty.
func (a *Admin) consequence(ctx context.Context, t *registry.Tenant, consumer string, notes []string) *warifuv1.Consequence {
	a.refreshUsage(ctx, t.ID)
	c := &warifuv1.Consequence{Notes: notes}
	u, known := a.usage(t)
	if !known {
		c.Notes = append(c.Notes, "record counts are unknown because the tenant's first usage audit has not finished yet")
		return c
	}
	counts := u.Counts
	if consumer != "" {
		isConsumer := func(line quota.Consumer) bool { return line.Name == consumer }
		i := slices.IndexFunc(u.Report.Consumers, isConsumer)
		if counts = u.Report.Rest; i >= 0 {
			counts = u.Report.Consumers[i].Counts
		} else {
			c.Notes = append(c.Notes, "this consumer is not counted separately, so the counts cover all such consumers together")
		}
	}
	c.RetainedKeys, c.LiveLeases, c.InDoubt = counts.Keys, counts.EventLeases(), counts.InDoubt
	c.CountedAt = optionalTimestamp(u.Report.Began)
	return c
}
