package historysvc

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// A search of all tenants takes one step for each page of a tenant's consumers. A call starts no
// further step once it has reached one of these limits.
const (
	searchStepsMax     = 100
	searchConsumersMax = 2000
	searchTime         = 500 * time.Millisecond
)

var errNotPlatformAdmin = fault.New(warifuv1.Reason_REASON_PERMISSION_DENIED,
	`a search of all tenants requires a platform admin key with the "admin:platform" and "read" scopes`)

// position is where a search of all tenants continues. Its token needs no signature, because the
// caller may search every tenant.
type position struct {
	tenant        claim.TenantID
	afterConsumer string
}

func (p position) token() string { return fmt.Sprintf("%d/%s", p.tenant, p.afterConsumer) }

func parsePosition(token string) (position, bool) {
	if token == "" {
		return position{}, true
	}
	number, consumer, found := strings.Cut(token, "/")
	id, err := strconv.ParseInt(number, 10, 64)
	return position{claim.TenantID(id), consumer}, found && err == nil && (consumer == "" || tenant.ValidConsumer(consumer))
}

func (s *Service) explainInAllTenants(ctx context.Context, m *warifuv1.ExplainEventRequest) (*warifuv1.ExplainEventResponse, error) {
	call := interceptor.CallFrom(ctx)
	at, f := validateAllTenants(m, call.Principal)
	if f != nil {
		return nil, f
	}
	timeLeft, cancel := context.WithTimeout(ctx, searchTime)
	defer cancel()
	tenants := s.tenantsFrom(at.tenant)
	res := &warifuv1.ExplainEventResponse{}
	consumers := 0
	for step := 0; step < searchStepsMax && len(tenants) > 0; step++ {
		actor := &wire.Actor{Call: call, Tenant: tenants[0]}
		if actor.Tenant.ID != at.tenant {
			at = position{tenant: actor.Tenant.ID}
		}
		p, err := s.page(ctx, actor, &warifuv1.ExplainEventRequest{PageToken: at.afterConsumer})
		if err != nil {
			return nil, apierr.ForRead(err)
		}
		found, err := s.explain(ctx, actor, m.GetEventId(), p)
		if err != nil {
			return nil, err
		}
		addTenantPage(res, actor.Tenant.Name, found)
		at.afterConsumer = p.nextToken
		if p.nextToken == "" {
			tenants = tenants[1:]
			at.tenant++
		}
		consumers += len(p.consumers)
		if consumers >= searchConsumersMax || timeLeft.Err() != nil {
			break
		}
	}
	if len(tenants) > 0 {
		res.NextPageToken = at.token()
		res.TenantsRemaining = uint32(len(tenants)) //nolint:gosec // far fewer tenants fit in memory
	}
	return res, nil
}

func validateAllTenants(m *warifuv1.ExplainEventRequest, p *tenant.Principal) (position, *fault.Fault) {
	at, ok := parsePosition(m.GetPageToken())
	switch {
	case p.Tenant != nil || !p.Scopes.Has(tenant.ScopeAdminPlatform):
		return at, errNotPlatformAdmin
	case m.GetTenant() != "" || m.GetConsumer() != "":
		return at, fault.Invalid("all_tenants", "false if tenant or consumer is set")
	case !wire.ValidEventID(m.GetEventId()):
		return at, fault.Invalid("event_id", wire.LimitEventID)
	case !ok:
		return at, errPageToken
	}
	return at, nil
}

// tenantsFrom orders tenants by ID, so that a rename between two calls cannot hide one.
func (s *Service) tenantsFrom(first claim.TenantID) []*tenant.Tenant {
	var tenants []*tenant.Tenant
	for t := range s.cfg.Directory.Table().Tenants() {
		if t.ID >= first && t.State != registry.TenantDeleting {
			tenants = append(tenants, t)
		}
	}
	slices.SortFunc(tenants, func(a, b *tenant.Tenant) int { return cmp.Compare(a.ID, b.ID) })
	return tenants
}

func addTenantPage(res *warifuv1.ExplainEventResponse, name string, found *warifuv1.ExplainEventResponse) {
	for _, h := range found.GetHistories() {
		h.Tenant = name
		res.Histories = append(res.Histories, h)
	}
	if dropped := found.GetDeliveriesDroppedUntil(); dropped.AsTime().After(res.GetDeliveriesDroppedUntil().AsTime()) {
		res.DeliveriesDroppedUntil = dropped
	}
}
