package server

import (
	"context"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/repeats"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

const (
	repeatsDefault = 20
	repeatsMax     = 100
)

// ListRepeats names the events that came again most.
func (s overviews) ListRepeats(ctx context.Context, m *warifuv1.ListRepeatsRequest) (*warifuv1.ListRepeatsResponse, error) {
	of, err := s.acting(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	switch {
	case m.GetLimit() > repeatsMax:
		return nil, fault.Invalid("limit", "1-100, or 0 for 20")
	case m.GetConsumer() != "" && !tenant.ValidConsumer(m.GetConsumer()):
		return nil, fault.Invalid("consumer", limitConsumer)
	case m.GetEventId() != "" && (m.GetConsumer() == "" || !validEventID(m.GetEventId())):
		return nil, fault.Invalid("event_id", limitPrefix)
	case m.GetConsumer() != "" && !of.call.Principal.Consumer(m.GetConsumer()):
		return nil, fault.Invalid("consumer", limitOwnConsumers)
	}
	res := &warifuv1.ListRepeatsResponse{Since: timestamppb.New(s.repeats.Since().Std())}
	for _, r := range s.repeated(of, m) {
		res.Repeats = append(res.Repeats, repeatMessage(&r))
	}
	return res, nil
}

// repeated finds what is asked for, among consumers that the key may see.
func (s overviews) repeated(of *actor, m *warifuv1.ListRepeatsRequest) []repeats.Repeat {
	now := claim.FromTime(s.clock())
	if m.GetEventId() != "" {
		if r, ok := s.repeats.Of(&claim.Key{Tenant: of.tenant.ID, Consumer: m.GetConsumer(), EventID: m.GetEventId()}, now); ok {
			return []repeats.Repeat{r}
		}
		return nil
	}
	limit := int(m.GetLimit())
	if limit == 0 {
		limit = repeatsDefault
	}
	return s.repeats.Top(limit, now, func(k *claim.Key) bool {
		return k.Tenant == of.tenant.ID && (m.GetConsumer() == "" || k.Consumer == m.GetConsumer()) && of.call.Principal.Consumer(k.Consumer)
	})
}

func repeatMessage(r *repeats.Repeat) *warifuv1.Repeat {
	m := &warifuv1.Repeat{
		Consumer: r.Key.Consumer, EventId: r.Key.EventID, FirstTime: timestamppb.New(r.First.Std()), LastTime: timestamppb.New(r.Last.Std()),
	}
	for d, n := range r.Counts {
		if n > 0 {
			m.Counts = append(m.Counts, &warifuv1.DecisionCount{Decision: decisionLabels[d], Count: n})
		}
	}
	return m
}
