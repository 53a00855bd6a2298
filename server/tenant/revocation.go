package tenant

import (
	"slices"
	"sync"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// revocations keeps revoked API keys from working again when a database restore or failover rolls
// the registry back. It remembers every key revocation, key expiry and tenant deletion that this
// process has loaded. The API never undoes these, so a row that undoes one reveals a rollback.
// Revision and version numbers cannot reveal it, because a rolled-back registry reuses them.
//
// It holds at most one entry per key and tenant, and is safe for concurrent use.
type revocations struct {
	mu      sync.Mutex
	keys    map[string]keyEnd
	tenants map[claim.TenantID]tenantSeen
	deleted map[tenantIdentity]claim.Time
	// lastTenant is the highest ID in tenants.
	lastTenant claim.TenantID
	// unwritten holds the keys whose revocation the registry has lost. Each revocation must be
	// written again. The new write can also be lost, so a key stays here until Registry.Load shows
	// it as revoked.
	unwritten map[string]struct{}
	// deletedKeys lists the entries of keys whose rows are deleted, oldest first.
	deletedKeys []string
	bindings    bindingHistory
	aliases     aliasHistory
	// reverted holds the tenants that have ended bindings again, and the lost aliases, until a Load
	// shows them repaired.
	reverted map[registry.Ref]struct{}
}

// deletedKeysMax bounds the memory that keys take after their rows are deleted.
const deletedKeysMax = 100_000

// keyEnd is when a key was revoked and when it expires; 0 means never.
type keyEnd struct {
	revoked, expires claim.Time
	deleted          bool // the key is in deletedKeys
}

// tenantIdentity identifies a tenant. It includes the creation time, because after a rollback a new
// tenant can get the ID of a lost one.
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
		unwritten: map[string]struct{}{}, reverted: map[registry.Ref]struct{}{}, aliases: aliasHistory{},
	}
}

// enforced is the result of a Load with the known revocations applied.
type enforced struct {
	registry.Changes
	writeBack bool // the registry lacks a revocation
	reload    bool // a tenant is hidden until all rows are loaded again
}

// enforce remembers the revocations in the loaded rows c. It returns a copy of c with all
// remembered revocations applied.
func (r *revocations) enforce(c *registry.Changes) enforced {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := enforced{Changes: *c}
	out.Tenants, out.Keys = slices.Clone(c.Tenants), slices.Clone(c.Keys)
	for i := range out.Tenants {
		// After a rollback, an ID can belong to a different tenant, or a deleted tenant can
		// reappear. The API keys that are cached for that ID must not give access to it. Treat the
		// tenant as deleted until all rows have been reloaded.
		if row := &out.Tenants[i]; r.recordTenant(row) && !c.Full {
			row.Deleted, out.reload = true, true
		}
	}
	if c.Full {
		clear(r.unwritten)
		clear(r.reverted)
	}
	out.Consumers = r.enforceAliases(c)
	for i := range out.Tenants {
		row := &out.Tenants[i]
		r.bindings.record(row)
		if delete(r.reverted, registry.TenantRef(row.ID)); len(r.bindings.dropEnded(row)) > 0 {
			r.reverted[registry.TenantRef(row.ID)] = struct{}{}
		}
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
	out.writeBack = len(r.unwritten)+len(r.reverted) > 0
	return out
}

// enforceAliases returns c's consumers, followed by the rows that override them because the registry
// has lost an alias. A rollback always leads to a full Load.
func (r *revocations) enforceAliases(c *registry.Changes) []registry.Consumer {
	for i := range c.Consumers {
		r.aliases.record(&c.Consumers[i])
		delete(r.reverted, registry.ConsumerRef(c.Consumers[i].Tenant, c.Consumers[i].Name))
	}
	for i := range c.Unreadable {
		delete(r.aliases, c.Unreadable[i].Ref)
	}
	if !c.Full {
		return c.Consumers
	}
	lost := r.aliases.lost(c)
	for i := range lost {
		r.reverted[registry.ConsumerRef(lost[i].Tenant, lost[i].Name)] = struct{}{}
	}
	return slices.Concat(c.Consumers, lost)
}

// recordTenant remembers the row, and reports whether it contradicts the previous row with its ID:
// it is a different tenant, or is no longer deleted.
func (r *revocations) recordTenant(row *registry.Tenant) (contradicts bool) {
	current := tenantSeen{
		tenantIdentity: tenantIdentity{row.ID, row.Created},
		deleted:        row.Deleted || row.State == registry.TenantDeleting || row.State == registry.TenantDeleted,
	}
	before, known := r.tenants[row.ID]
	r.tenants[row.ID] = current
	r.lastTenant = max(r.lastTenant, row.ID)
	if current.deleted {
		r.deleted[current.tenantIdentity] = max(r.deleted[current.tenantIdentity], row.Updated)
		return false
	}
	return known && before != current
}

// recordKey remembers and returns the key's earliest known revocation and expiry. If a rollback
// brought back a deleted tenant, keys created before the deletion count as revoked. The tenant
// itself is kept: the restore may have been meant to recover its data, which a second deletion
// would destroy.
func (r *revocations) recordKey(row *registry.Key) keyEnd {
	end := r.keys[row.ID]
	end.revoked, end.expires = earliest(end.revoked, row.Revoked), earliest(end.expires, row.Expires)
	if row.Deleted {
		end.revoked = earliest(end.revoked, row.Updated)
		if !end.deleted {
			end.deleted = true
			r.recordDeletedKey(row.ID)
		}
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

func (r *revocations) recordDeletedKey(id string) {
	if len(r.deletedKeys) == deletedKeysMax {
		delete(r.keys, r.deletedKeys[0])
		r.deletedKeys = r.deletedKeys[1:]
	}
	r.deletedKeys = append(r.deletedKeys, id)
}

func (r *revocations) lostAliases(all *registry.Changes) []registry.Consumer {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.aliases.lost(all)
}

// LastTenant returns the highest tenant ID that the Syncer has loaded, even if the registry has
// since lost that tenant.
func (s *Syncer) LastTenant() claim.TenantID {
	s.revocations.mu.Lock()
	defer s.revocations.mu.Unlock()
	return s.revocations.lastTenant
}

func (r *revocations) end(keyID string) keyEnd {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.keys[keyID]
}

// apply sets the row's revocation and expiry from e where e is stricter, and reports whether the
// row changed.
func (e keyEnd) apply(row *registry.Key) bool {
	expires := earliest(e.expires, row.Expires)
	if row.Deleted || row.Revoked != 0 || e.revoked == 0 && expires == row.Expires {
		return false
	}
	row.Revoked, row.Expires = e.revoked, expires
	return true
}

// earliest returns the earlier of two times, where 0 means never.
func earliest(a, b claim.Time) claim.Time {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}
