package admin

import (
	"context"
	"fmt"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// caller is an authenticated request, the tenant it acts for, and a current snapshot of the
// registry.
type caller struct {
	*snapshot
	call   *interceptor.Call
	tenant *registry.Tenant // nil if the request acts for the platform
}

// tenantID returns 0 for the platform.
func (actor *caller) tenantID() claim.TenantID {
	if actor.tenant == nil {
		return 0
	}
	return actor.tenant.ID
}

const (
	limitTenantNamed = "the name of the tenant to act for when you use a platform admin key"
	// TextNoTenant is the message for both a missing tenant and one that the caller may not access,
	// so that callers cannot probe for tenant names.
	TextNoTenant = "no such tenant"
)

// ErrNoTenant means that the tenant does not exist or the caller may not access it.
var ErrNoTenant = fault.New(warifuv1.Reason_REASON_NOT_FOUND, TextNoTenant)

var errTenantRequired = fault.Invalid("tenant", limitTenantNamed)

var errConfigured = fault.New(warifuv1.Reason_REASON_PRECONDITION,
	"this tenant is defined in the server's configuration file and cannot be managed through the API")

// tenantCaller is like resolveCaller, but rejects a request that acts for the platform.
func (a *Admin) tenantCaller(ctx context.Context, name string) (*caller, error) {
	actor, err := a.resolveCaller(ctx, name)
	if err == nil && actor.tenant == nil {
		return nil, errTenantRequired
	}
	return actor, err
}

// resolveCaller checks that the request may act for the named tenant. An empty name means the key's
// own tenant or, for a platform admin key, the platform.
func (a *Admin) resolveCaller(ctx context.Context, name string) (*caller, error) {
	call := interceptor.CallFrom(ctx)
	snap, err := a.loadSnapshot(ctx)
	if err != nil {
		return nil, readFault(err)
	}
	actor := &caller{snapshot: snap, call: call}
	own := call.Principal.Tenant
	switch {
	case own != nil && own.Version == 0:
		return nil, errConfigured
	case own == nil && name == "" && !call.Principal.Scopes.Has(tenant.ScopeAdminPlatform):
		return nil, errTenantRequired // the key may act for any named tenant, but not for the platform
	case own != nil && (name == "" || name == own.Name):
		actor.tenant = snap.tenants.Get(own.ID)
	case own == nil && name == "":
		return actor, nil
	case own == nil:
		actor.tenant = snap.byName.Get(name)
	}
	if actor.tenant == nil || actor.tenant.State == registry.TenantDeleted {
		return nil, ErrNoTenant
	}
	return actor, nil
}

// checkCanCreate returns an error if the caller may not create another object, such as an API key:
// either its tenant is being deleted, or the current count has reached the limit.
func (actor *caller) checkCanCreate(count, limit int, what string) error {
	switch {
	case actor.tenant != nil && actor.tenant.State == registry.TenantDeleting:
		return fault.New(warifuv1.Reason_REASON_PRECONDITION, "the tenant is being deleted")
	case count >= limit:
		return fault.New(warifuv1.Reason_REASON_PRECONDITION, fmt.Sprintf("the limit of %d %s has been reached", count, what))
	}
	return nil
}

// scope returns the registry scope that the caller may list.
func (actor *caller) scope() registry.Scope {
	if actor.tenant == nil {
		return registry.Platform()
	}
	return registry.Of(actor.tenant.ID)
}
