package overviewsvc

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/registry"
)

const tenantRowsMax = 500

// addUsage adds a tenant's usage to sum.
func addUsage(sum *warifuv1.Standing, u *quota.Usage) {
	sum.RetainedKeys += u.Keys
	sum.LiveLeases += u.EventLeases()
	sum.InDoubt += u.InDoubt
	sum.StoredBytes += u.Bytes
	if u.Report != nil && (sum.GetCountedAt() == nil || u.Report.Began.Std().Before(sum.GetCountedAt().AsTime())) {
		sum.CountedAt = timestamppb.New(u.Report.Began.Std())
	}
}

// fillTenants sets the usage of each tenant and their sum. It calls the store only for tenants with
// claims in doubt.
func (s *Service) fillTenants(ctx context.Context, res *warifuv1.GetOverviewResponse) {
	if s.cfg.Quotas == nil {
		return
	}
	var rows []tenantRow
	for t := range s.cfg.Directory.Table().Tenants() {
		if t.State != registry.TenantDeleting {
			rows = append(rows, s.survey(t))
		}
	}
	slices.SortFunc(rows, compareRows)
	timeLeft, cancel := context.WithTimeout(ctx, recountTime)
	defer cancel()
	for i := range min(len(rows), recountsMax) {
		if row := &rows[i]; s.recount(timeLeft, row.tenant.ID, &row.usage) {
			*row = s.survey(row.tenant)
		}
	}
	slices.SortFunc(rows, compareRows)
	res.Standing = &warifuv1.Standing{}
	for i := range rows {
		addUsage(res.GetStanding(), &rows[i].usage)
	}
	for _, row := range rows[:min(len(rows), tenantRowsMax)] {
		res.Tenants = append(res.Tenants, row.message)
	}
	res.TenantsOmitted = int64(len(rows) - len(res.GetTenants()))
}

// tenantRow is a row of the response with its sort keys.
type tenantRow struct {
	tenant  *tenant.Tenant
	usage   quota.Usage
	message *warifuv1.TenantUsage
	fullest float64 // the largest fraction used of any quota
}

func compareRows(a, b tenantRow) int {
	return cmp.Or(cmp.Compare(b.usage.InDoubt, a.usage.InDoubt), cmp.Compare(b.fullest, a.fullest), cmp.Compare(b.usage.Bytes, a.usage.Bytes),
		cmp.Compare(a.tenant.Name, b.tenant.Name))
}

func (s *Service) survey(t *tenant.Tenant) tenantRow {
	limits := s.cfg.QuotaDefaults.Resolve(t.Limits)
	u := s.cfg.Quotas.Survey(t.ID, &limits)
	row := tenantRow{tenant: t, usage: u, message: &warifuv1.TenantUsage{Tenant: t.Name, Usage: []*warifuv1.Usage{
		{What: quota.LiveLeases.String(), Used: u.Live, Limit: u.Limits.LiveLeases},
		{What: quota.Keys.String(), Used: u.Keys, Limit: u.Limits.Keys},
		{What: quota.Bytes.String(), Used: u.Bytes, Limit: u.Limits.Bytes},
		{What: quota.InDoubt.String(), Used: u.InDoubt, Limit: u.Limits.InDoubt},
	}}}
	for _, q := range row.message.GetUsage() {
		if q.GetLimit() > 0 {
			row.fullest = max(row.fullest, float64(q.GetUsed())/float64(q.GetLimit()))
		}
	}
	return row
}
