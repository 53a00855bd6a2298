// Package overviewsvc implements warifu.v1.OverviewService, which reports recent
// traffic, the most repeated events and the servers that share the store.
package overviewsvc

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/consumerusage"
	"github.com/warifu/warifu/server/internal/metrics"
	"github.com/warifu/warifu/server/internal/traffic"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/server/overview"
	"github.com/warifu/warifu/server/presence"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/repeats"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

// Config holds the dependencies of a Service. Each is required unless marked optional.
type Config struct {
	Name          string // this server's display name
	Directory     *tenant.Directory
	Quotas        *quota.Quotas // optional
	QuotaDefaults quota.Limits
	Overview      *overview.Meter
	Presence      *presence.Presence
	Repeats       *repeats.Meter
	Traffic       *traffic.Recorder
	Usage         *consumerusage.Cache
	Clock         func() time.Time
}

// Service implements warifuv1connect.OverviewServiceHandler.
type Service struct{ cfg Config }

// New returns a Service.
func New(cfg Config) *Service { return &Service{cfg} }

// GetOverview returns a tenant's recent claims. For a platform admin key that names no tenant, it
// covers the whole server.
func (s *Service) GetOverview(ctx context.Context, m *warifuv1.GetOverviewRequest) (*warifuv1.GetOverviewResponse, error) {
	p := interceptor.CallFrom(ctx).Principal
	if p.Tenant == nil && m.GetTenant() == "" && p.Scopes.Has(tenant.ScopeAdminPlatform) {
		return s.serverOverview(ctx), nil
	}
	actor, err := wire.ResolveActor(ctx, s.cfg.Directory, m.GetTenant())
	if err != nil {
		return nil, err
	}
	if p.ConsumerPrefix != "" {
		return s.prefixOverview(ctx, actor)
	}
	series, counted := s.cfg.Overview.Tenant(actor.Tenant.ID)
	res := seriesOf(&series)
	if p.Tenant == nil {
		res.Server = s.cfg.Name
	}
	res.Uncounted = !counted
	res.StartTime = timestamppb.New(s.cfg.Overview.Since())
	if s.cfg.Quotas != nil {
		u := s.cfg.Quotas.Usage(actor.Tenant.ID, &quota.Limits{})
		timeLeft, cancel := context.WithTimeout(ctx, recountTime)
		defer cancel()
		if s.recount(timeLeft, actor.Tenant.ID, &u) {
			u = s.cfg.Quotas.Usage(actor.Tenant.ID, &quota.Limits{})
		}
		res.Standing = &warifuv1.Standing{}
		addUsage(res.GetStanding(), &u)
	}
	return res, nil
}

func (s *Service) serverOverview(ctx context.Context) *warifuv1.GetOverviewResponse {
	series, p50, p99, figures := s.cfg.Overview.Server()
	res := seriesOf(&series)
	res.P50Seconds, res.P99Seconds, res.Server = p50[:], p99[:], s.cfg.Name
	res.StartTime = timestamppb.New(s.cfg.Overview.Since())
	s.fillTenants(ctx, res)
	for _, f := range figures {
		res.Figures = append(res.Figures, &warifuv1.Figure{Name: f.Name, Value: f.Value})
	}
	return res
}

func seriesOf(s *overview.Series) *warifuv1.GetOverviewResponse {
	res := &warifuv1.GetOverviewResponse{Until: timestamppb.New(s.Until), Step: durationpb.New(s.Step)}
	for d := range claim.Decision(overview.Decisions + 1) { // the last counts quota refusals
		row, occurred := make([]int64, overview.Steps), false
		for i := range row {
			if d == metrics.QuotaExceeded {
				row[i] = s.QuotaExceeded[i]
			} else {
				row[i] = s.Claims[i][d]
			}
			occurred = occurred || row[i] > 0
		}
		if occurred {
			res.Decisions = append(res.Decisions, &warifuv1.DecisionCounts{Decision: metrics.DecisionLabel(d), Counts: row})
		}
	}
	return res
}
