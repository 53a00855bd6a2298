package claimadmin

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"time"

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
	res, size := &warifuv1.ListClaimsResponse{}, l.Limit
	for range storePagesMax {
		page, err := s.readMatches(ctx, &l, size-len(res.Claims))
		if err != nil {
			return nil, apierr.ForRead(err)
		}
		for i := range page.Records {
			res.Claims = append(res.Claims, message(&page.Records[i], page.Now))
		}
		if l.Cursor = page.Cursor; l.Cursor == nil || len(res.Claims) == size {
			break
		}
	}
	if l.Cursor != nil {
		res.NextPageToken = s.cfg.Tokens.Seal(l.Cursor, l.tokenScope()...)
	}
	return res, nil
}

// readMatches reads the next page from the store, and keeps its matching records, at most limit.
func (s *Service) readMatches(ctx context.Context, l *listing, limit int) (storage.Page, error) {
	read := func(size int) (storage.Page, error) {
		l.Limit = size
		page, err := s.readPage(ctx, l)
		page.Records = slices.DeleteFunc(page.Records, func(rec claim.Record) bool { return !l.matches(&rec, page.Now) })
		return page, err
	}
	// Few records share a reference, so the matches of the largest page usually fit. If they do
	// not, read again, because a cursor can point only to the end of a page.
	if l.reference != "" {
		if page, err := read(storage.ListLimitMax); err != nil || len(page.Records) <= limit {
			return page, err
		}
	}
	return read(limit)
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

// storePagesMax limits the store pages that one call reads when few records match the filter.
const storePagesMax = 10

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

// listing is a store query plus the filters that the server applies afterwards.
type listing struct {
	storage.List
	consumerPrefix string // set if the API key has one and the request names no consumer
	key            *tenant.Principal
	ageMin         time.Duration
	outcomes       []claim.Outcome // empty matches every record
	attemptsMin    uint32
	reference      string
	purpose        string // names the operation, so that its page tokens are not valid for another
}

func (l *listing) matches(rec *claim.Record, now claim.Time) bool {
	return !rec.Expired(now) && (l.ageMin == 0 || now.Sub(rec.ClaimedAt) >= l.ageMin) && rec.Attempt >= l.attemptsMin &&
		(l.reference == "" || rec.Description().Reference == l.reference) &&
		(len(l.outcomes) == 0 || rec.State == claim.Completed && slices.Contains(l.outcomes, rec.Completion.Outcome))
}

// tokenScope encodes the tenant and filter that a page token is valid for.
func (l *listing) tokenScope() [][]byte {
	states, outcomes := make([]byte, 0, len(l.States)), make([]byte, 0, len(l.outcomes))
	for _, s := range l.States {
		states = append(states, byte(s))
	}
	for _, o := range l.outcomes {
		outcomes = append(outcomes, byte(o))
	}
	number := func(n int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) } //nolint:gosec // only the bit pattern matters
	scope := [][]byte{
		[]byte(l.purpose + l.consumerPrefix), number(int64(l.Tenant)), []byte(l.Consumer), []byte(l.Prefix), states, number(int64(l.ageMin)), outcomes, number(int64(l.attemptsMin)),
	}
	if l.reference != "" { // other tokens stay valid on older servers
		scope = append(scope, []byte(l.reference))
	}
	return scope
}

// setReference adds the reference filter. References have no index, so it limits the list to
// unfinished claims, which have one.
func (l *listing) setReference(reference string) *fault.Fault {
	switch {
	case slices.Contains(l.States, claim.Completed) || slices.Contains(l.States, claim.Forgotten):
		return fault.Invalid("states", "IN_PROGRESS, RELEASED or IN_DOUBT when searching by reference")
	case len(l.outcomes) > 0:
		return fault.Invalid("outcomes", "empty when searching by reference")
	case len(l.States) == 0:
		l.States = []claim.State{claim.InProgress, claim.Released, claim.InDoubt}
	}
	l.reference = claim.DescriptionText(reference)
	return nil
}

func (s *Service) list(actor *wire.Actor, m *warifuv1.ListClaimsRequest) (listing, *fault.Fault) {
	limit, ok := pagetoken.Size(m.GetPageSize())
	if !ok {
		return listing{}, fault.Invalid("page_size", pagetoken.LimitSize)
	}
	return s.parseFilter(actor, "claims", m, limit)
}

// parseFilter validates a filter and verifies its page token.
func (s *Service) parseFilter(actor *wire.Actor, purpose string, m filter, limit int) (listing, *fault.Fault) {
	l := listing{purpose: purpose, List: storage.List{Tenant: actor.Tenant.ID, Consumer: m.GetConsumer(), Prefix: m.GetEventIdPrefix(), Limit: limit}}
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
		if l.ageMin, ok = wire.ParseDuration(m.GetAgeMin()); !ok || l.ageMin < 0 {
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
		if !slices.Contains(l.outcomes, outcome) {
			l.outcomes = append(l.outcomes, outcome)
		}
	}
	slices.Sort(l.outcomes)
	l.attemptsMin = m.GetAttemptsMin()
	// ResolveClaims has no such filter, because an older server would ignore it and change every claim.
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
