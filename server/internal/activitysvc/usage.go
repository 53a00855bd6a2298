package activitysvc

import (
	"cmp"
	"context"
	"slices"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/registry"
)

const (
	monthLayout = "2006-01"
	// usagePageSize is the number of tenants per page. Each costs one store call.
	usagePageSize = 100
)

// ListMonthlyUsage returns the totals of each tenant for one month.
func (s *Service) ListMonthlyUsage(ctx context.Context, m *warifuv1.ListMonthlyUsageRequest) (*warifuv1.ListMonthlyUsageResponse, error) {
	res := &warifuv1.ListMonthlyUsageResponse{Month: cmp.Or(m.GetMonth(), s.cfg.Clock().UTC().Format(monthLayout))}
	month, err := time.Parse(monthLayout, res.GetMonth())
	if err != nil {
		return nil, fault.Invalid("month", `a year and month, such as "2026-03"`)
	}
	list := []byte("monthly usage " + res.GetMonth())
	var after []byte
	if m.GetPageToken() != "" {
		var ok bool
		if after, ok = s.cfg.Tokens.Open(m.GetPageToken(), list); !ok {
			return nil, fault.Invalid("page_token", "the next_page_token of a response for the same month")
		}
	}
	tenants := tenantsAfter(s.cfg.Directory.Table(), string(after))
	if len(tenants) > usagePageSize {
		tenants = tenants[:usagePageSize]
		res.NextPageToken = s.cfg.Tokens.Seal([]byte(tenants[usagePageSize-1].Name), list)
	}
	for _, t := range tenants {
		counts, err := s.cfg.Traffic.Month(ctx, t.ID, month)
		if err != nil {
			return nil, apierr.ForRead(err)
		}
		res.Tenants = append(res.Tenants, &warifuv1.TenantTraffic{Tenant: t.Name, Totals: totals(counts)})
	}
	return res, nil
}

func tenantsAfter(table *tenant.Table, name string) (tenants []*tenant.Tenant) {
	for t := range table.Tenants() {
		if t.Name > name && t.State != registry.TenantDeleting {
			tenants = append(tenants, t)
		}
	}
	slices.SortFunc(tenants, func(a, b *tenant.Tenant) int { return cmp.Compare(a.Name, b.Name) })
	return tenants
}
