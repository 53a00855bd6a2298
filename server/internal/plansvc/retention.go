package plansvc

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/retention/advise"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/stats"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/server/redelivery"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

// PlanRetention recommends a window and retention from a consumer's measured redeliveries.
func (s *Service) PlanRetention(ctx context.Context, m *warifuv1.PlanRetentionRequest) (*warifuv1.PlanRetentionResponse, error) {
	actor, err := wire.ResolveActor(ctx, s.cfg.Directory, m.GetTenant())
	if err != nil {
		return nil, err
	}
	name := m.GetConsumer()
	if !tenant.ValidConsumer(name) {
		return nil, fault.Invalid("consumer", wire.LimitConsumer)
	}
	if !interceptor.CallFrom(ctx).Principal.Consumer(name) {
		return nil, wire.OtherConsumer(actor.Call.Principal)
	}
	c, declared, err := actor.Tenant.Consumer(name)
	if err != nil {
		return nil, apierr.ForRead(err)
	}
	upstream, err := upstreamWindow(m.GetUpstream())
	if err != nil {
		return nil, planFault(err)
	}
	var observed redelivery.Observed
	measuredAs := stats.RedeliveryConsumer(actor.Tenant, c, name)
	visible := actor.Call.Principal.Consumer(measuredAs)
	if visible {
		if observed, err = s.cfg.Redeliveries.Observed(ctx, actor.Tenant.ID, measuredAs); err != nil {
			return nil, apierr.ForRead(err)
		}
	}
	res := retentionPlan(c, observed, upstream, claim.FromTime(s.cfg.Clock()))
	if !visible {
		res.Notes = append(res.Notes, "undeclared consumers are measured together, which a key with a consumer prefix cannot see; declare this consumer")
	}
	res.Consumer, res.Declared = name, declared
	return res, nil
}

func upstreamWindow(m *warifuv1.PlanWindowRequest) (time.Duration, error) {
	if m == nil {
		return 0, nil
	}
	w, err := windowOf(m, "upstream.")
	return w.Total, err
}

var retentionVerdicts = [...]warifuv1.RetentionVerdict{
	advise.NotEnough: warifuv1.RetentionVerdict_RETENTION_VERDICT_NOT_ENOUGH, advise.Keep: warifuv1.RetentionVerdict_RETENTION_VERDICT_KEEP,
	advise.Shorten: warifuv1.RetentionVerdict_RETENTION_VERDICT_SHORTEN, advise.Lengthen: warifuv1.RetentionVerdict_RETENTION_VERDICT_LENGTHEN,
}

// retentionPlan builds the recommendation. It ignores measurements taken under another policy.
func retentionPlan(c *tenant.Consumer, observed redelivery.Observed, upstream time.Duration, now claim.Time) *warifuv1.PlanRetentionResponse {
	o := advise.Observation{Window: c.Policy.Window, Retention: c.Policy.Retention, Upstream: upstream, EventTimes: c.EventTimeRequired}
	samePolicy := observed.Since != 0 && observed.Window == o.Window && observed.Retention == o.Retention
	if samePolicy {
		o.Ages, o.Late, o.TooOld, o.Watched = observed.Ages, observed.Late, observed.TooOld, now.Sub(observed.Since)
	}
	a := advise.Of(&o)
	res := &warifuv1.PlanRetentionResponse{
		Verdict: wire.Enum(retentionVerdicts[:], a.Verdict), Why: a.Why, Notes: a.Notes,
		Window: durationpb.New(o.Window), Retention: durationpb.New(o.Retention),
		RecommendedWindow: durationpb.New(a.Window), RecommendedRetention: durationpb.New(a.Retention),
	}
	switch {
	case samePolicy:
		res.Redeliveries = redeliveriesMessage(&observed, &a)
	case observed.Since != 0:
		res.Notes = append(res.Notes, "earlier measurements were taken under a different policy and are ignored")
	}
	return res
}

func redeliveriesMessage(observed *redelivery.Observed, a *advise.Advice) *warifuv1.Redeliveries {
	m := &warifuv1.Redeliveries{
		Since: timestamppb.New(observed.Since.Std()), Shared: observed.Shared, Total: observed.Ages.Total(),
		P50: durationpb.New(a.P50), P99: durationpb.New(a.P99), P999: durationpb.New(a.P999), Oldest: durationpb.New(observed.Ages.Max),
		AfterWindow: observed.Late, TooOld: observed.TooOld.Total(), TooOldForThePast: observed.Gaps,
	}
	if m.TooOld > 0 {
		m.TooOldBeyond = durationpb.New(observed.TooOld.Max)
	}
	for i, n := range observed.Ages.Counts {
		if n == 0 {
			continue
		}
		b := &warifuv1.RedeliveryBucket{Count: n}
		if i < advise.Buckets-1 {
			b.UpTo = durationpb.New(advise.Upper(i))
		}
		m.Buckets = append(m.Buckets, b)
	}
	return m
}
