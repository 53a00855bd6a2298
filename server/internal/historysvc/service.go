// Package historysvc implements warifu.v1.HistoryService, which shows what happened to an event. It
// merges the history stored in the event's records with deliveries.Log, which has the duplicates
// and rejected claims that do not change a record.
//
// A record's history is written atomically with each grant or operator action, so a tenant's quota on keys
// bounds it. It does not list lease extensions. Forgetting an event keeps its history, which explains why
// the event ran again.
//
// A record stored without a history shows only its latest attempt, and its operator actions appear only
// in the audit log.
package historysvc

import (
	"context"
	"maps"
	"slices"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/deliveries"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// pageConsumers is how many consumers one call searches.
const pageConsumers = min(claim.BatchItemsMax, storage.ListLimitMax)

var errPageToken = fault.Invalid("page_token", "the next_page_token of the previous response")

// Config holds the dependencies of a Service. Each is required unless marked.
type Config struct {
	Store      storage.Store
	Consumers  storage.ConsumerIndex // optional: without it, only consumers with a declared policy are searched
	Deliveries *deliveries.Log
	Directory  *tenant.Directory
}

// Service implements warifuv1connect.HistoryServiceHandler.
type Service struct{ cfg Config }

// New returns a Service.
func New(cfg Config) *Service { return &Service{cfg} }

// ExplainEvent looks an event ID up under one page of the tenant's consumers.
func (s *Service) ExplainEvent(ctx context.Context, m *warifuv1.ExplainEventRequest) (*warifuv1.ExplainEventResponse, error) {
	if m.GetAllTenants() {
		return s.explainInAllTenants(ctx, m)
	}
	actor, err := wire.ResolveActor(ctx, s.cfg.Directory, m.GetTenant())
	if err != nil {
		return nil, err
	}
	if f := validate(m, actor.Call.Principal); f != nil {
		return nil, f
	}
	p, err := s.page(ctx, actor, m)
	if err != nil {
		return nil, apierr.ForRead(err)
	}
	return s.explain(ctx, actor, m.GetEventId(), p)
}

func (s *Service) explain(ctx context.Context, actor *wire.Actor, eventID string, p page) (*warifuv1.ExplainEventResponse, error) {
	events, err := s.records(ctx, actor.Tenant.ID, p.consumers, eventID)
	if err != nil {
		return nil, apierr.ForRead(err)
	}
	logged, err := s.cfg.Deliveries.Find(ctx, actor.Tenant.ID, eventID, p.first, p.last)
	if err != nil {
		return nil, apierr.ForRead(err)
	}
	for _, entry := range logged.Entries {
		// Skip logged grants. They are takeovers, which the record's own history already shows.
		if entry.Decision != claim.Granted && actor.Call.Principal.Consumer(entry.Consumer) {
			e := events[entry.Consumer]
			e.deliveries = append(e.deliveries, entry)
			events[entry.Consumer] = e
		}
	}
	res := &warifuv1.ExplainEventResponse{NextPageToken: p.nextToken}
	if mayHaveDeliveriesBy(events, logged.DroppedUntil) {
		res.DeliveriesDroppedUntil = timestamp(logged.DroppedUntil)
	}
	for _, consumer := range slices.Sorted(maps.Keys(events)) {
		e := events[consumer]
		res.Histories = append(res.Histories, e.message(s.cfg.Directory.Table(), claim.Key{Tenant: actor.Tenant.ID, Consumer: consumer, EventID: eventID}))
	}
	return res, nil
}

// mayHaveDeliveriesBy returns false if every consumer first claimed the event after t. An event
// without a record may have been rejected as TOO_OLD at any time.
func mayHaveDeliveriesBy(events map[string]event, t claim.Time) bool {
	for _, e := range events {
		entries := e.record.Timeline(e.now).Entries
		// ClaimedAt restarts when a forgotten event runs again, but the timeline does not.
		if len(entries) == 0 || min(entries[0].At, e.record.ClaimedAt) <= t {
			return true
		}
	}
	return len(events) == 0
}

func validate(m *warifuv1.ExplainEventRequest, p *tenant.Principal) *fault.Fault {
	if !wire.ValidEventID(m.GetEventId()) {
		return fault.Invalid("event_id", wire.LimitEventID)
	}
	if f := wire.CheckConsumerFilter(m.GetConsumer(), p); f != nil {
		return f
	}
	if token := m.GetPageToken(); token != "" && (m.GetConsumer() != "" || !tenant.ValidConsumer(token)) {
		return errPageToken
	}
	return nil
}

// page is a range of consumer names, with a list of the names in it that may have records.
type page struct {
	first, last string // an empty last means no upper bound
	consumers   []string
	nextToken   string
}

// page selects the consumers to search. The page token is the last consumer name of the previous
// page. It needs no signature, because it only sets where the page starts: the caller's access to
// each consumer is still checked.
func (s *Service) page(ctx context.Context, actor *wire.Actor, m *warifuv1.ExplainEventRequest) (page, error) {
	if c := m.GetConsumer(); c != "" {
		return page{first: c, last: c, consumers: []string{c}}, nil
	}
	key, from := actor.Call.Principal, ""
	if token := m.GetPageToken(); token != "" {
		from = token + "!" // the next possible name: "!" sorts before every valid character
	}
	p := page{first: max(from, key.ConsumerPrefix)}
	names, err := s.consumers(ctx, actor.Tenant, p.first)
	if err != nil {
		return page{}, err
	}
	if p.consumers = key.Accessible(names, from, pageConsumers); len(p.consumers) > 0 {
		p.first = min(p.first, p.consumers[0])
	}
	if len(p.consumers) == pageConsumers {
		p.last = p.consumers[pageConsumers-1]
		p.nextToken = p.last
	}
	return p, nil
}

func (s *Service) consumers(ctx context.Context, t *tenant.Tenant, from string) ([]string, error) {
	if s.cfg.Consumers != nil {
		return s.cfg.Consumers.Consumers(ctx, storage.ConsumerQuery{Tenant: t.ID, From: from, Limit: pageConsumers})
	}
	names := slices.Sorted(t.ConsumerNames())
	start, _ := slices.BinarySearch(names, from)
	return names[start:min(start+pageConsumers, len(names))], nil
}

// records returns the event's unexpired records by consumer.
func (s *Service) records(ctx context.Context, id claim.TenantID, consumers []string, eventID string) (map[string]event, error) {
	events := map[string]event{}
	if len(consumers) == 0 {
		return events, nil
	}
	keys := make([]claim.Key, len(consumers))
	for i, consumer := range consumers {
		keys[i] = claim.Key{Tenant: id, Consumer: consumer, EventID: eventID}
	}
	found, err := s.cfg.Store.Get(ctx, keys)
	if err != nil {
		return nil, err
	}
	for i, f := range found {
		if f.Err != nil {
			return nil, f.Err
		}
		if f.Record.State != claim.Absent && !f.Record.Expired(f.Now) {
			events[consumers[i]] = event{record: f.Record, now: f.Now}
		}
	}
	return events, nil
}
