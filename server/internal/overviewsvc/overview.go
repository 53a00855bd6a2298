package server

import (
	"context"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/overview"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// overviews serves what happened lately.
type overviews struct{ *Server }

// GetOverview shows a tenant its claims, and the platform the whole server.
func (s overviews) GetOverview(ctx context.Context, m *warifuv1.GetOverviewRequest) (*warifuv1.GetOverviewResponse, error) {
	p := interceptor.CallFrom(ctx).Principal
	if p.Tenant == nil && m.GetTenant() == "" && p.Scopes.Has(tenant.ScopeAdminPlatform) {
		return s.ofServer(), nil
	}
	of, err := s.acting(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	series, counted := s.overview.Tenant(of.tenant.ID)
	res := seriesOf(&series)
	if p.Tenant == nil {
		res.Server = s.name
	}
	res.Uncounted = !counted
	res.StartTime, res.Standing = timestamppb.New(s.overview.Since()), s.standing(func(each func(claim.TenantID)) { each(of.tenant.ID) })
	return res, nil
}

// standing sums what is known of tenants' records, from memory; nil where nobody counts.
func (s overviews) standing(tenants func(each func(claim.TenantID))) *warifuv1.Standing {
	if s.quotas == nil {
		return nil
	}
	sum, earliest := &warifuv1.Standing{}, claim.Never
	tenants(func(id claim.TenantID) {
		u := s.quotas.Usage(id, &quota.Limits{})
		sum.RetainedKeys += u.Keys
		sum.LiveLeases += u.Live
		sum.InDoubt += u.InDoubt
		if u.Report != nil {
			earliest = min(earliest, u.Report.Began)
		}
	})
	if earliest != claim.Never {
		sum.CountedAt = timestamppb.New(earliest.Std())
	}
	return sum
}

// everyTenant is for standing.
func (s overviews) everyTenant(each func(claim.TenantID)) {
	for t := range s.directory.Table().Tenants() {
		if t.State != registry.TenantDeleting && t.State != registry.TenantDeleted {
			each(t.ID)
		}
	}
}

func (s overviews) ofServer() *warifuv1.GetOverviewResponse {
	series, p50, p99, figures := s.overview.Server()
	res := seriesOf(&series)
	res.P50Seconds, res.P99Seconds, res.Server = p50[:], p99[:], s.name
	res.StartTime, res.Standing = timestamppb.New(s.overview.Since()), s.standing(s.everyTenant)
	for _, f := range figures {
		res.Figures = append(res.Figures, &warifuv1.Figure{Name: f.Name, Value: f.Value})
	}
	return res
}

func seriesOf(s *overview.Series) *warifuv1.GetOverviewResponse {
	res := &warifuv1.GetOverviewResponse{Until: timestamppb.New(s.Until), Step: durationpb.New(s.Step)}
	for d := range claim.Decision(overview.Decisions) {
		row, came := make([]int64, overview.Steps), false
		for i := range row {
			row[i] = s.Claims[i][d]
			came = came || row[i] > 0
		}
		if came {
			res.Decisions = append(res.Decisions, &warifuv1.DecisionCounts{Decision: decisionLabels[d], Counts: row})
		}
	}
	return res
}
