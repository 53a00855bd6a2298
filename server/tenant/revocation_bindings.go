package tenant

import (
	"slices"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// bindingHistory remembers the group bindings that were removed or lost a scope, or whose tenant was
// deleted, so that a rollback of the registry does not bring their access back.
type bindingHistory struct {
	current map[claim.TenantID][]registry.GroupBinding
	ended   map[registry.ID]bool
}

// record notes which of a tenant's bindings have ended since its row was last loaded.
func (h *bindingHistory) record(row *registry.Tenant) {
	if h.current == nil {
		h.current, h.ended = map[claim.TenantID][]registry.GroupBinding{}, map[registry.ID]bool{}
	}
	deleted := row.State == registry.TenantDeleting || row.State == registry.TenantDeleted
	for _, was := range slices.Concat(h.current[row.ID], row.GroupBindings) {
		if deleted || !slices.ContainsFunc(row.GroupBindings, func(b registry.GroupBinding) bool { return b.ID == was.ID }) {
			h.ended[was.ID] = true
		}
	}
	h.current[row.ID] = row.GroupBindings
}

// dropEnded removes ended bindings from the row of a live tenant, and returns their groups.
func (h *bindingHistory) dropEnded(row *registry.Tenant) (groups []string) {
	if row.State != registry.TenantActive && row.State != registry.TenantSuspended {
		return nil
	}
	row.GroupBindings = slices.DeleteFunc(slices.Clone(row.GroupBindings), func(b registry.GroupBinding) bool {
		if h.ended[b.ID] {
			groups = append(groups, b.Group)
		}
		return h.ended[b.ID]
	})
	return groups
}

// unbindChange returns the change that removes a tenant's ended bindings from the registry, if it
// has any.
func (r *revocations) unbindChange(row registry.Tenant) (c registry.Change, needed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, group := range r.bindings.dropEnded(&row) {
		c.Audit = append(c.Audit, registry.AuditEntry{
			Tenant: row.ID, Actor: "warifu", Action: "group.unbind", Target: group,
			Reason: "a failover or restore brought back access that this group had lost",
		})
	}
	c.ID, c.Tenants = registry.NewID(), []registry.Write[registry.Tenant]{registry.Put(row)}
	return c, len(c.Audit) > 0
}
