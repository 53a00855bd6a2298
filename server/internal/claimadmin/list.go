package claimadmin

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/server/pagetoken"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

const (
	limitStates   = "a known claim state"
	limitOutcomes = "SUCCEEDED or REJECTED"
)

// ListClaims pages through the tenant's records. Result bodies are not loaded.
func (s *Service) ListClaims(ctx context.Context, m *warifuv1.ListClaimsRequest) (*warifuv1.ListClaimsResponse, error) {
	return s.listClaims(ctx, m, wire.RecordMessage)
}

func (s *Service) listClaims(
	ctx context.Context, m *warifuv1.ListClaimsRequest, message func(*claim.Record, claim.Time) *warifuv1.ClaimRecord,
) (*warifuv1.ListClaimsResponse, error) {
	actor, err := wire.ResolveActor(ctx, s.cfg.Directory, m.GetTenant())
	if err != nil {
		return nil, err
	}
	l, f := s.list(actor, m)
	if f != nil {
		return nil, f
	}
	found, err := s.search(ctx, actor, &l)
	if err != nil {
		return nil, apierr.ForRead(err)
	}
	res := &warifuv1.ListClaimsResponse{Scanned: found.scanned, NextPageToken: found.nextPageToken}
	for rec, now := range found.all {
		res.Claims = append(res.Claims, message(rec, now))
	}
	return res, nil
}

// readPage reads the next page from the store.
//
// With a consumer prefix, it lists the matching consumers one after another, and its cursor is a
// consumer name, a NUL and the store's cursor. Filtering the tenant's whole list instead would put
// other consumers' event IDs into page tokens, which callers can decode.
func (s *Service) readPage(ctx context.Context, l *listing) (storage.Page, error) {
	if l.consumerPrefix == "" {
		return s.cfg.Store.List(ctx, l.List)
	}
	from, cursor, _ := strings.Cut(string(l.Cursor), "\x00")
	names, err := s.cfg.Consumers.Consumers(ctx, storage.ConsumerQuery{Tenant: l.Tenant, From: max(from, l.consumerPrefix), Limit: 2})
	names = l.key.Accessible(names, from, 2)
	if err != nil || len(names) == 0 {
		return storage.Page{}, err
	}
	query := l.List
	query.Consumer, query.Cursor = names[0], nil
	if names[0] == from && cursor != "" {
		query.Cursor = []byte(cursor)
	}
	page, err := s.cfg.Store.List(ctx, query)
	if page.Cursor != nil {
		page.Cursor = append([]byte(names[0]+"\x00"), page.Cursor...)
	} else if len(names) > 1 {
		page.Cursor = []byte(names[1])
	}
	return page, err
}

// filter holds the request fields that ListClaims and ResolveClaims share.
type filter interface {
	GetConsumer() string
	GetEventIdPrefix() string
	GetStates() []warifuv1.State
	GetAgeMin() *durationpb.Duration
	GetOutcomes() []warifuv1.Outcome
	GetAttemptsMin() uint32
	GetPageToken() string
}

// listing is a store query, and what its page tokens are valid for.
type listing struct {
	storage.List
	consumerPrefix string // set if the API key has one and the request names no consumer
	key            *tenant.Principal
	purpose        string // names the operation, so that its page tokens are not valid for another
}

// tokenScope encodes the tenant and filter that a page token is valid for.
func (l *listing) tokenScope() [][]byte {
	states, outcomes := make([]byte, 0, len(l.States)), make([]byte, 0, len(l.Filter.Outcomes))
	for _, s := range l.States {
		states = append(states, byte(s))
	}
	for _, o := range l.Filter.Outcomes {
		outcomes = append(outcomes, byte(o))
	}
	number := func(n int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) } //nolint:gosec // only the bit pattern matters
	scope := [][]byte{
		[]byte(l.purpose + l.consumerPrefix), number(int64(l.Tenant)), []byte(l.Consumer), []byte(l.Prefix), states, number(int64(l.Filter.AgeMin)), outcomes, number(int64(l.Filter.AttemptsMin)),
	}
	if l.Filter.Reference != "" { // other tokens must match those of 0.2.0
		scope = append(scope, []byte(l.Filter.Reference))
	}
	return scope
}

// setReference adds the reference filter. References have no index, so it limits the list to
// unfinished claims, which have one.
func (l *listing) setReference(reference string) *fault.Fault {
	switch {
	case slices.Contains(l.States, claim.Completed) || slices.Contains(l.States, claim.Forgotten):
		return fault.Invalid("states", "IN_PROGRESS, RELEASED or IN_DOUBT when searching by reference")
	case len(l.Filter.Outcomes) > 0:
		return fault.Invalid("outcomes", "empty when searching by reference")
	case len(l.States) == 0:
		l.States = []claim.State{claim.InProgress, claim.Released, claim.InDoubt}
	}
	l.Filter.Reference = claim.DescriptionText(reference)
	return nil
}

func (s *Service) list(actor *wire.Actor, m *warifuv1.ListClaimsRequest) (listing, *fault.Fault) {
	limit, ok := pagetoken.Size(m.GetPageSize())
	if !ok {
		return listing{}, fault.Invalid("page_size", pagetoken.LimitSize)
	}
	l, f := s.parseFilter(actor, "claims", m, limit)
	// A platform admin key cannot call Lookup, so it finds a record by giving its whole ID as the prefix.
	l.Filter.NoBookkeeping = !claim.IsBookkeeping(l.Prefix)
	return l, f
}

// parseFilter validates a filter and verifies its page token.
func (s *Service) parseFilter(actor *wire.Actor, purpose string, m filter, limit int) (listing, *fault.Fault) {
	l := listing{purpose: purpose, List: storage.List{Tenant: actor.Tenant.ID, Consumer: m.GetConsumer(), Prefix: m.GetEventIdPrefix(), Limit: limit}}
	l.Filter.Unexpired, l.Filter.NoBookkeeping = true, true
	if l.Consumer != "" && !tenant.ValidConsumer(l.Consumer) {
		return l, fault.Invalid("consumer", wire.LimitConsumer)
	}
	if l.Consumer == "" && s.cfg.Consumers != nil {
		l.key, l.consumerPrefix = actor.Call.Principal, actor.Call.Principal.ConsumerPrefix
	} else if !actor.Call.Principal.Consumer(l.Consumer) {
		return l, wire.OtherConsumerFilter(actor.Call.Principal)
	}
	if l.Prefix != "" && (l.Consumer == "" || !wire.ValidEventID(l.Prefix)) {
		return l, fault.Invalid("event_id_prefix", wire.LimitPrefix)
	}
	if m.GetAgeMin() != nil {
		var ok bool
		if l.Filter.AgeMin, ok = wire.ParseDuration(m.GetAgeMin()); !ok || l.Filter.AgeMin < 0 {
			return l, fault.Invalid("age_min", "a non-negative duration")
		}
	}
	for i, st := range m.GetStates() {
		state, ok := wire.ParseState(st)
		if !ok {
			return l, fault.Invalid(fmt.Sprintf("states[%d]", i), limitStates)
		}
		if !slices.Contains(l.States, state) {
			l.States = append(l.States, state)
		}
	}
	slices.Sort(l.States)
	for i, o := range m.GetOutcomes() {
		outcome, ok := wire.ParseOutcome(o)
		if !ok {
			return l, fault.Invalid(fmt.Sprintf("outcomes[%d]", i), limitOutcomes)
		}
		if !slices.Contains(l.Filter.Outcomes, outcome) {
			l.Filter.Outcomes = append(l.Filter.Outcomes, outcome)
		}
	}
	slices.Sort(l.Filter.Outcomes)
	l.Filter.AttemptsMin = m.GetAttemptsMin()
	if list, ok := m.(*warifuv1.ListClaimsRequest); ok && list.GetReference() != "" {
		if f := l.setReference(list.GetReference()); f != nil {
			return l, f
		}
	}
	if m.GetPageToken() == "" {
		return l, nil
	}
	cursor, ok := s.cfg.Tokens.Open(m.GetPageToken(), l.tokenScope()...)
	if !ok {
		return l, fault.New(warifuv1.Reason_REASON_INVALID_PAGE_TOKEN,
			"page_token: invalid or issued for a different filter; start again without a token")
	}
	l.Cursor = cursor
	return l, nil
}
