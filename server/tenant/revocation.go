package tenant

import (
	"slices"
	"sync"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// revocations retains every key revocation, key expiry and tenant deletion that this process has
// seen. The API never reverses these, so a row that does comes from a registry that lost history.
// Revisions and versions are not compared, because such a registry reuses them.
//
// It holds at most one entry per key and tenant, and is safe for concurrent use.
type revocations struct {
	mu      sync.Mutex
	keys    map[string]keyEnd
	tenants map[claim.TenantID]tenantSeen
	deleted map[tenantIdentity]claim.Time
	// unwritten holds the keys whose revocation the registry lacks. A key stays until a Load shows
	// it as revoked, because a write-back can be lost too.
	unwritten map[string]struct{}
}

// keyEnd is when a key was revoked and when it expires; 0 means never.
type keyEnd struct{ revoked, expires claim.Time }

// tenantIdentity includes the creation time because a rollback frees tenant IDs.
type tenantIdentity struct {
	id      claim.TenantID
	created claim.Time
}

// tenantSeen is the most recently loaded row of a tenant ID.
type tenantSeen struct {
	tenantIdentity
	deleted bool
}

func newRevocations() *revocations {
	return &revocations{
		keys: map[string]keyEnd{}, tenants: map[claim.TenantID]tenantSeen{}, deleted: map[tenantIdentity]claim.Time{},
		unwritten: map[string]struct{}{},
	}
}

// enforced is the result of a Load with the known revocations applied.
type enforced struct {
	registry.Changes
	writeBack bool // the registry lacks a revocation
	reload    bool // a tenant is withheld until the next full Load
}

// enforce records the revocations in c and applies earlier ones to a copy of it.
func (r *revocations) enforce(c *registry.Changes) enforced {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := enforced{Changes: *c}
	out.Tenants, out.Keys = slices.Clone(c.Tenants), slices.Clone(c.Keys)
	for i := range out.Tenants {
		// The row comes from a restored registry. Hide it until a full Load, or it would inherit
		// the keys that were cached before the restore.
		if row := &out.Tenants[i]; r.recordTenant(row) && !c.Full {
			row.Deleted, out.reload = true, true
		}
	}
	if c.Full {
		clear(r.unwritten)
	}
	for i := range out.Keys {
		if row := &out.Keys[i]; r.recordKey(row).apply(row) {
			r.unwritten[row.ID] = struct{}{}
		} else {
			delete(r.unwritten, row.ID)
		}
	}
	for i := range c.Unreadable {
		if ref := c.Unreadable[i].Ref; ref.Kind == registry.KindKey {
			delete(r.unwritten, ref.Name)
		}
	}
	out.writeBack = len(r.unwritten) > 0
	return out
}

// recordTenant reports whether the row contradicts the previous one with its ID.
func (r *revocations) recordTenant(row *registry.Tenant) (contradicts bool) {
	now := tenantSeen{
		tenantIdentity: tenantIdentity{row.ID, row.Created},
		deleted:        row.Deleted || row.State == registry.TenantDeleting || row.State == registry.TenantDeleted,
	}
	before, known := r.tenants[row.ID]
	r.tenants[row.ID] = now
	if now.deleted {
		r.deleted[now.tenantIdentity] = max(r.deleted[now.tenantIdentity], row.Updated)
		return false
	}
	return known && before != now
}

// recordKey returns the key's earliest known revocation and expiry. If the registry lost a tenant's
// deletion, the keys it had then are revoked. The tenant is not deleted again, because a purge is
// irreversible and the restore may have been meant to recover it.
func (r *revocations) recordKey(row *registry.Key) keyEnd {
	end := r.keys[row.ID]
	end.revoked, end.expires = earliest(end.revoked, row.Revoked), earliest(end.expires, row.Expires)
	if row.Deleted {
		end.revoked = earliest(end.revoked, row.Updated)
	}
	owner := r.tenants[row.Tenant]
	if at, was := r.deleted[owner.tenantIdentity]; was && !owner.deleted && row.Created <= at {
		end.revoked = earliest(end.revoked, at)
	}
	if end != (keyEnd{}) {
		r.keys[row.ID] = end
	}
	return end
}

func (r *revocations) end(keyID string) keyEnd {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.keys[keyID]
}

// apply shortens the row's validity to e and reports whether that changed it.
func (e keyEnd) apply(row *registry.Key) bool {
	expires := earliest(e.expires, row.Expires)
	if row.Deleted || row.Revoked != 0 || e.revoked == 0 && expires == row.Expires {
		return false
	}
	row.Revoked, row.Expires = e.revoked, expires
	return true
}

// earliest treats 0 as never.
func earliest(a, b claim.Time) claim.Time {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}
