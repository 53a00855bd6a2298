package tenant

import (
	"errors"
	"fmt"
	"maps"
	"sync"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Rows are what the registry is known to hold, and the tenants of a
// configuration. They make tables, in which only what has changed is new: with
// ten thousand tenants a revoked key costs a copy of two maps.
//
// A row that breaks rules, or cannot be read at all, is left out, whatever was
// known of it before. Where that is a consumer its claims are answered with
// ErrFaultyConsumer, not under the default policy; where it is a tenant or a key,
// nobody is let in by it. It is back with the first version of it that is right.
//
// Rows are safe for concurrent use.
type Rows struct {
	base struct { // as they are without a restore
		configured *Table
		fallback   *Consumer // of registered tenants
	}
	mu struct {
		sync.Mutex
		restored   Restored
		configured *Table // after it
		revision   registry.Revision
		newest     checkpoint // of the rows that are known
		tenants    map[claim.TenantID]*tenantRows
		keys       map[string]keyRow
		invalid    map[registry.Ref]struct{}

		table        *Table // the last one made
		rebuildAll   bool   // the next one is made from nothing
		dirtyTenants map[claim.TenantID]struct{}
		dirtyKeys    map[string]struct{}
	}
}

// tenantRows are the rows of one tenant, in whatever order they came.
type tenantRows struct {
	bare      *Tenant // without consumers; nil: there is no row, or it is faulty
	consumers map[string]*Consumer
	keys      map[string]struct{}
}

type keyRow struct {
	tenant claim.TenantID
	key    *Key // nil: it is faulty
	prefix string
	note   string
}

// NewRows returns rows without any from the registry. A configured tenant goes
// before one of the registry with the same ID or name, and so does its key; nil
// is none.
func NewRows(configured *Table) (*Rows, error) {
	if configured == nil {
		configured = &Table{}
	}
	fallback, errs := newConsumer(&ConsumerConfig{})
	if len(errs) > 0 {
		return nil, fmt.Errorf("the default policy: %w", errors.Join(errs...))
	}
	r := &Rows{}
	r.base.configured, r.base.fallback = configured, fallback
	r.mu.table, r.mu.configured = configured, configured
	r.reset()
	return r, nil
}

// Revision is what the next Load has to be asked for.
func (r *Rows) Revision() registry.Revision {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.revision
}

// newest is the last change that is known to have written one of the rows.
func (r *Rows) newest() checkpoint {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.newest
}

// Faulty is how many rows are left out because they break rules.
func (r *Rows) Faulty() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.mu.invalid)
}

// Merge takes what a Load returned. The errors say what is wrong with rows that
// are left out, or not followed in all; they are for the log.
func (r *Rows) Merge(c *registry.Changes) []error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.revision = c.Revision
	if c.Full {
		r.mu.rebuildAll = r.mu.rebuildAll || len(r.mu.tenants)+len(r.mu.keys)+len(r.mu.dirtyTenants)+len(r.mu.dirtyKeys) > 0
		r.reset()
	}
	r.mu.newest = r.mu.newest.orLatest(c)
	var allErrs []error
	note := func(ref registry.Ref, errs ...error) {
		delete(r.mu.invalid, ref)
		if err := errors.Join(errs...); err != nil {
			r.mu.invalid[ref] = struct{}{}
			allErrs = append(allErrs, fmt.Errorf("%s: %w", ref, err))
		}
	}
	for i := range c.Tenants {
		row := &c.Tenants[i]
		note(registry.TenantRef(row.ID), r.mergeTenant(row))
	}
	for i := range c.Consumers {
		row := &c.Consumers[i]
		note(registry.ConsumerRef(row.Tenant, row.Name), r.mergeConsumer(row)...)
	}
	for i := range c.Keys {
		row := &c.Keys[i]
		note(registry.Ref{Kind: registry.KindKey, Name: row.ID}, r.mergeKey(row)...)
	}
	for i := range c.Unreadable {
		row := &c.Unreadable[i]
		note(row.Ref, row.Err)
		r.mergeUnreadable(row)
	}
	return allErrs
}

// Restore has all policies know of a restore. The next Table is made anew.
func (r *Rows) Restore(at Restored) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.restored == at {
		return
	}
	r.mu.restored, r.mu.configured, r.mu.rebuildAll = at, r.base.configured.withRestore(at), true
	for id := range r.mu.tenants {
		r.mu.dirtyTenants[id] = struct{}{}
	}
	for id := range r.mu.keys {
		r.mu.dirtyKeys[id] = struct{}{}
	}
}

// reset drops all rows of the registry. When keys were used is known to the
// last table, and goes from there into the next.
func (r *Rows) reset() {
	r.mu.tenants, r.mu.keys = map[claim.TenantID]*tenantRows{}, map[string]keyRow{}
	r.mu.invalid, r.mu.newest = map[registry.Ref]struct{}{}, checkpoint{}
	r.mu.dirtyTenants, r.mu.dirtyKeys = map[claim.TenantID]struct{}{}, map[string]struct{}{}
}

// touchTenant returns the rows of a tenant, and has the tenant made anew.
func (r *Rows) touchTenant(id claim.TenantID) *tenantRows {
	r.mu.dirtyTenants[id] = struct{}{}
	t := r.mu.tenants[id]
	if t == nil {
		t = &tenantRows{consumers: map[string]*Consumer{}, keys: map[string]struct{}{}}
		r.mu.tenants[id] = t
	}
	return t
}

func (r *Rows) mergeTenant(row *registry.Tenant) error {
	t := r.touchTenant(row.ID)
	t.bare = nil
	switch {
	case row.Deleted || row.State == registry.TenantDeleted:
		return nil // its name is free, whoever has it now
	case row.ID <= 0:
		return errors.New("the tenant ID must be positive")
	case row.State < registry.TenantActive || row.State > registry.TenantDeleted:
		return fmt.Errorf("unknown tenant state %d", row.State)
	case !ValidConsumer(row.Name): // the rule of stored names
		return errors.New("the tenant name is invalid")
	}
	if other, taken := r.mu.configured.byID[row.ID]; taken {
		return fmt.Errorf("the tenant ID is already used by the configured tenant %q", other.Name)
	}
	if _, taken := r.mu.configured.tenants[row.Name]; taken {
		return fmt.Errorf("the name is already used by the configured tenant %q", row.Name)
	}
	t.bare = &Tenant{
		ID: row.ID, Name: row.Name, Strict: row.StrictConsumers, State: row.State, Limits: row.Limits,
		Version: row.Version, fallback: r.base.fallback,
	}
	return nil
}

func (r *Rows) mergeConsumer(row *registry.Consumer) []error {
	t := r.touchTenant(row.Tenant)
	if row.Deleted {
		delete(t.consumers, row.Name)
		return nil
	}
	c, errs := rowConsumer(row)
	t.consumers[row.Name] = c // nil where there are faults
	return errs
}

// mergeUnreadable: what was known of the row holds no more.
func (r *Rows) mergeUnreadable(row *registry.Fault) {
	id, name, ok := row.Ref.Parts()
	switch {
	case row.Ref.Kind == registry.KindKey:
		r.dropKey(row.Ref.Name)
	case !ok: // a name that no row of ours has
	case row.Ref.Kind == registry.KindTenant:
		r.touchTenant(id).bare = nil
	case row.Ref.Kind == registry.KindConsumer:
		r.touchTenant(id).consumers[name] = nil
	}
}

// dropKey forgets a key.
func (r *Rows) dropKey(id string) {
	r.mu.dirtyKeys[id] = struct{}{}
	if old, was := r.mu.keys[id]; was && r.mu.tenants[old.tenant] != nil {
		delete(r.mu.tenants[old.tenant].keys, id)
	}
	delete(r.mu.keys, id)
}

func (r *Rows) mergeKey(row *registry.Key) []error {
	r.dropKey(row.ID)
	if row.Deleted {
		return nil
	}
	k := keyRow{tenant: row.Tenant, prefix: row.ConsumerPrefix, note: row.Note}
	key, usable, errs := rowKey(row)
	if _, taken := r.mu.configured.keys[row.ID]; taken {
		usable, errs = false, append(errs, errors.New("the key ID is already used by a configured key"))
	}
	if usable {
		k.key = key
	}
	r.mu.keys[row.ID] = k
	if row.Tenant != 0 {
		t := r.mu.tenants[row.Tenant]
		if t == nil { // the tenant itself may still come
			t = r.touchTenant(row.Tenant)
		}
		t.keys[row.ID] = struct{}{}
	}
	return errs
}

// Table returns the table of all rows; the last one where nothing has changed.
func (r *Rows) Table() *Table {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.mu.rebuildAll && len(r.mu.dirtyTenants)+len(r.mu.dirtyKeys) == 0 {
		return r.mu.table
	}
	last, from := r.mu.table, r.mu.table
	if r.mu.rebuildAll {
		from = r.mu.configured
	}
	t := &Table{tenants: from.tenants, byID: from.byID, keys: copyOf(from.keys), restored: r.mu.restored}
	if len(r.mu.dirtyTenants) > 0 {
		t.tenants, t.byID = copyOf(from.tenants), copyOf(from.byID)
	}
	r.rebuildTenants(t)
	r.rebuildKeys(t, last)
	r.mu.table, r.mu.rebuildAll = t, false
	clear(r.mu.dirtyTenants)
	clear(r.mu.dirtyKeys)
	return t
}

func copyOf[K comparable, V any](m map[K]V) map[K]V {
	if m == nil {
		return map[K]V{}
	}
	return maps.Clone(m)
}

// rebuildTenants makes the changed tenants. All old ones go before a new one
// comes: a name may have passed from one to another.
func (r *Rows) rebuildTenants(t *Table) {
	for id := range r.mu.dirtyTenants {
		old := t.byID[id]
		if old == nil || old == r.mu.configured.byID[id] {
			continue
		}
		delete(t.byID, id)
		if t.tenants[old.Name] == old {
			delete(t.tenants, old.Name)
		}
	}
	for id := range r.mu.dirtyTenants {
		rows := r.mu.tenants[id]
		for key := range rows.keys {
			r.mu.dirtyKeys[key] = struct{}{} // their principals lead to the tenant
		}
		if rows.bare == nil {
			if len(rows.consumers)+len(rows.keys) == 0 {
				delete(r.mu.tenants, id)
			}
			continue
		}
		built := rows.bare.withConsumers(rows.consumers, r.mu.restored)
		t.byID[id], t.tenants[built.Name] = built, built
	}
}

func (r *Rows) rebuildKeys(t, last *Table) {
	for id := range r.mu.dirtyKeys {
		if _, taken := r.mu.configured.keys[id]; taken {
			continue
		}
		delete(t.keys, id)
		k, ok := r.mu.keys[id]
		if !ok || k.key == nil {
			continue
		}
		var owner *Tenant
		if k.tenant != 0 {
			if owner = t.byID[k.tenant]; owner == nil || !owner.acceptsKeys() || owner == r.mu.configured.byID[k.tenant] {
				continue
			}
		}
		c := newCredential(k.key, owner)
		c.principal.Stored, c.principal.Scopes, c.principal.ConsumerPrefix = true, k.key.Scopes, k.prefix
		c.note = k.note
		if before, was := last.keys[id]; was {
			c.use = before.use
		}
		t.keys[id] = c
	}
}
