package admin

import (
	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

var (
	errKeyNeedsTenant = fault.InvalidBecause("tenant",
		"name the tenant of the new key; for a key whose scopes apply in every tenant, set all_tenants (--all-tenants in the CLI)")
	errAllTenants = fault.InvalidBecause("all_tenants",
		"a key for all tenants can be created only with a platform admin key, and without a tenant")
	errLastPlatformKey = fault.New(warifuv1.Reason_REASON_PRECONDITION,
		"this is the last platform admin key that is not expired, revoked or replaced by a rotation; nothing was changed; "+
			"create another first, or rotate this one with no overlap to replace it at once")
)

// checkKeyOwner keeps an omitted tenant from creating a key for all tenants. The admin:platform scope
// asks for such a key as clearly as all_tenants does, because no tenant's key can have it.
func (actor *caller) checkKeyOwner(m *warifuv1.CreateKeyRequest) error {
	switch {
	case actor.tenant != nil && m.GetAllTenants():
		return errAllTenants
	case actor.tenant == nil && !m.GetAllTenants() && !tenant.ScopesOf(m.GetScopes()).Has(tenant.ScopeAdminPlatform):
		return errKeyNeedsTenant
	}
	return nil
}

// remainingAdminKeys returns the keys that must not change while k is revoked. For a platform admin key,
// that is one other key that can take its place. Two concurrent revocations then cannot each rely on
// the key that the other revokes.
func (s *snapshot) remainingAdminKeys(k *registry.Key, now claim.Time) ([]registry.Key, error) {
	needed := tenant.ScopesOf(k.Scopes) & (tenant.ScopeAdminPlatform | tenant.ScopeAdminTenant)
	if !needed.Has(tenant.ScopeAdminPlatform) || endOf(k, now) != 0 {
		return nil, nil
	}
	for _, other := range s.keysOf(0, "") {
		// A rotated key does not count, because it is valid only until its overlap ends.
		if other.ID != k.ID && endOf(other, now) == 0 && other.Rotated == 0 && tenant.ScopesOf(other.Scopes).Has(needed) {
			return []registry.Key{*other}, nil
		}
	}
	return nil, errLastPlatformKey
}
