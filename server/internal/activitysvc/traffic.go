package activitysvc

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/metrics"
	"github.com/warifu/warifu/server/internal/traffic"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

const (
	rangeDefault = time.Hour
	// Limits on the rows of a response: for declared consumers, for undeclared ones and for
	// tenants. The store already limits the names in each time interval, but a response merges many
	// intervals, each of which can have different names.
	declaredRowsMax   = 500
	undeclaredRowsMax = 100
	tenantRowsMax     = 500
)

// GetTraffic returns the claim counts of one tenant or of all.
func (s *Service) GetTraffic(ctx context.Context, m *warifuv1.GetTrafficRequest) (*warifuv1.GetTrafficResponse, error) {
	span, consumer := rangeDefault, m.GetConsumer()
	if m.GetRange() != nil {
		span = m.GetRange().AsDuration()
	}
	switch {
	case span < traffic.RangeMin || span > traffic.RangeMax:
		return nil, fault.Invalid("range", "1 minute to 30 days")
	case consumer != "" && !tenant.ValidConsumer(consumer):
		return nil, fault.Invalid("consumer", wire.LimitConsumer)
	}
	p := interceptor.CallFrom(ctx).Principal
	if p.Tenant == nil && m.GetTenant() == "" && consumer == "" && p.ConsumerPrefix == "" && p.Scopes.Has(tenant.ScopeAdminPlatform) {
		return s.installationTraffic(ctx, span)
	}
	actor, err := wire.ResolveActor(ctx, s.cfg.Directory, m.GetTenant())
	if err != nil {
		return nil, err
	}
	if consumer != "" && !p.Consumer(consumer) {
		return nil, wire.OtherConsumerFilter(p)
	}
	// The row with the empty name sums all consumers that exceed the row limits. Hide it if the
	// request names a consumer, or the API key is restricted to a consumer prefix.
	include := func(name string) bool { return p.Consumer(name) && (consumer == "" || name == consumer) }
	report, err := s.cfg.Traffic.Report(ctx, actor.Tenant.ID, span, include)
	if err != nil {
		return nil, apierr.ForRead(err)
	}
	res := trafficResponse(report)
	declared := func(name string) bool { return traffic.Declared(actor.Tenant, name) }
	report.Names.Trim(traffic.Limits{Declared: declaredRowsMax, Undeclared: undeclaredRowsMax, IsDeclared: declared})
	for _, name := range report.Names.Busiest() {
		if include(name) {
			res.Consumers = append(res.Consumers, &warifuv1.ConsumerTraffic{Consumer: name, Declared: declared(name), Totals: totals(*report.Names[name])})
		}
	}
	return res, nil
}

func (s *Service) installationTraffic(ctx context.Context, span time.Duration) (*warifuv1.GetTrafficResponse, error) {
	report, err := s.cfg.Traffic.InstallationReport(ctx, span)
	if err != nil {
		return nil, apierr.ForRead(err)
	}
	res := trafficResponse(report)
	report.Names.Trim(traffic.Limits{Declared: tenantRowsMax, IsDeclared: func(string) bool { return true }})
	for _, name := range report.Names.Busiest() {
		res.Tenants = append(res.Tenants, &warifuv1.TenantTraffic{Tenant: name, Totals: totals(*report.Names[name])})
	}
	return res, nil
}

// trafficResponse fills in everything except the rows by consumer or tenant.
func trafficResponse(r *traffic.Report) *warifuv1.GetTrafficResponse {
	return &warifuv1.GetTrafficResponse{
		StartTime: timestamppb.New(r.Start), EndTime: timestamppb.New(r.End), Step: durationpb.New(r.Step),
		Steps:  uint32(len(r.Steps)), //nolint:gosec // about 200 at most
		Totals: totals(r.Names.Total()), Series: r.Series(),
	}
}

// totals lists the decisions that occurred.
func totals(c traffic.Counts) (list []*warifuv1.DecisionCount) {
	for d := range claim.Decision(metrics.Decisions) {
		if c[d] > 0 {
			list = append(list, &warifuv1.DecisionCount{Decision: metrics.DecisionLabel(d), Count: c[d]})
		}
	}
	return list
}
