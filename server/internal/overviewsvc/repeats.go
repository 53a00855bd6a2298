package overviewsvc

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/internal/metrics"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/server/repeats"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

const (
	repeatsDefault = 20
	repeatsMax     = 100
)

// ListRepeats returns the most frequently redelivered events.
func (s *Service) ListRepeats(ctx context.Context, m *warifuv1.ListRepeatsRequest) (*warifuv1.ListRepeatsResponse, error) {
	actor, err := wire.ResolveActor(ctx, s.cfg.Directory, m.GetTenant())
	if err != nil {
		return nil, err
	}
	switch {
	case m.GetLimit() > repeatsMax:
		return nil, fault.Invalid("limit", "1-100, or 0 for 20")
	case m.GetConsumer() != "" && !tenant.ValidConsumer(m.GetConsumer()):
		return nil, fault.Invalid("consumer", wire.LimitConsumer)
	case m.GetEventId() != "" && (m.GetConsumer() == "" || !wire.ValidEventID(m.GetEventId())):
		return nil, fault.Invalid("event_id", wire.LimitPrefix)
	case m.GetConsumer() != "" && !actor.Call.Principal.Consumer(m.GetConsumer()):
		return nil, wire.OtherConsumerFilter(actor.Call.Principal)
	}
	res := &warifuv1.ListRepeatsResponse{Since: timestamppb.New(s.cfg.Repeats.Since().Std())}
	for _, r := range s.findRepeats(actor, m) {
		res.Repeats = append(res.Repeats, repeatMessage(&r))
	}
	return res, nil
}

// findRepeats returns the matching events of the consumers that the API key can access.
func (s *Service) findRepeats(actor *wire.Actor, m *warifuv1.ListRepeatsRequest) []repeats.Repeat {
	now := claim.FromTime(s.cfg.Clock())
	if m.GetEventId() != "" {
		if r, ok := s.cfg.Repeats.Of(&claim.Key{Tenant: actor.Tenant.ID, Consumer: m.GetConsumer(), EventID: m.GetEventId()}, now); ok {
			return []repeats.Repeat{r}
		}
		return nil
	}
	limit := int(cmp.Or(m.GetLimit(), repeatsDefault))
	return s.cfg.Repeats.Top(limit, now, func(k *claim.Key) bool {
		return k.Tenant == actor.Tenant.ID && (m.GetConsumer() == "" || k.Consumer == m.GetConsumer()) && actor.Call.Principal.Consumer(k.Consumer)
	})
}

func repeatMessage(r *repeats.Repeat) *warifuv1.Repeat {
	m := &warifuv1.Repeat{
		Consumer: r.Key.Consumer, EventId: r.Key.EventID, FirstTime: timestamppb.New(r.First.Std()), LastTime: timestamppb.New(r.Last.Std()),
	}
	for d, n := range r.Counts {
		if n > 0 {
			m.Counts = append(m.Counts, &warifuv1.DecisionCount{Decision: metrics.DecisionLabel(claim.Decision(d)), Count: n})
		}
	}
	return m
}
