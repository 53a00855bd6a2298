package tenant

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"sync"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Rows builds Tables, the immutable snapshots in which requests look up tenants, consumers and API
// keys. It combines registry rows with the tenants of the configuration file. It rebuilds only the
// entries that changed, so a change costs about the same however many rows there are.
//
// An invalid or unreadable row is excluded until it is corrected, even if an earlier version was
// valid. Claims for such a consumer fail with ErrFaultyConsumer, and such a tenant or key cannot
// authenticate.
//
// Rows is safe for concurrent use.
type Rows struct {
	base struct { // the policies before any adjustment for a restore from a backup
		configured *Table
		fallback   *Consumer // the default policy of registry tenants
	}
	mu struct {
		sync.Mutex
		restored   Restored
		marks      []string // see Tenant.marks
		configured *Table   // base.configured, adjusted for the restore
		revision   registry.Revision
		tenants    map[claim.TenantID]*tenantRows
		keys       map[string]keyRow
		invalid    map[registry.Ref]struct{}

		table        *Table // the most recently built table
		rebuildAll   bool   // the next table cannot reuse the previous one
		dirtyTenants map[claim.TenantID]struct{}
		dirtyKeys    map[string]struct{}
	}
}

// tenantRows collects one tenant's rows, which may arrive in any order.
type tenantRows struct {
	bare      *Tenant // the tenant without its consumers; nil if its row is missing or invalid
	consumers map[string]*Consumer
	keys      map[string]struct{}
	dirty     map[string]struct{} // the consumers that changed since the last table
}

type keyRow struct {
	tenant claim.TenantID
	key    *Key // nil if the row is invalid
	prefix string
	note   string

	origin    string
	rotations int
}

// NewRows returns Rows with only the configured tenants, which may be nil. Configured tenants and
// keys take precedence over registry rows with the same ID or name.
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

// Revision returns the revision to pass to the next Registry.Load.
func (r *Rows) Revision() registry.Revision {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.revision
}

// Faulty returns the number of invalid rows.
func (r *Rows) Faulty() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.mu.invalid)
}

// Merge applies the result of a Load. It returns an error to log for each row that it ignored in
// whole or in part.
func (r *Rows) Merge(c *registry.Changes) []error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.revision = c.Revision
	if c.Full {
		r.mu.rebuildAll = r.mu.rebuildAll || len(r.mu.tenants)+len(r.mu.keys)+len(r.mu.dirtyTenants)+len(r.mu.dirtyKeys) > 0
		r.reset()
	}
	var allErrs []error
	recordErrors := func(ref registry.Ref, errs ...error) {
		delete(r.mu.invalid, ref)
		if err := errors.Join(errs...); err != nil {
			r.mu.invalid[ref] = struct{}{}
			allErrs = append(allErrs, fmt.Errorf("%s: %w", ref, err))
		}
	}
	for i := range c.Tenants {
		row := &c.Tenants[i]
		recordErrors(registry.TenantRef(row.ID), r.mergeTenant(row))
	}
	for i := range c.Consumers {
		row := &c.Consumers[i]
		recordErrors(registry.ConsumerRef(row.Tenant, row.Name), r.mergeConsumer(row)...)
	}
	for i := range c.Keys {
		row := &c.Keys[i]
		recordErrors(registry.Ref{Kind: registry.KindKey, Name: row.ID}, r.mergeKey(row)...)
	}
	for i := range c.Unreadable {
		row := &c.Unreadable[i]
		recordErrors(row.Ref, row.Err)
		r.mergeUnreadable(row)
	}
	return allErrs
}

// Restore records whether and when the store was restored from a backup. The next table copies this
// into every policy, so that an event whose record may have been lost is not taken for a new one.
func (r *Rows) Restore(at Restored) { r.restore(at, nil) }

func (r *Rows) restore(at Restored, marks []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.restored == at && reflect.DeepEqual(r.mu.marks, marks) {
		return
	}
	r.mu.restored, r.mu.marks = at, marks
	r.mu.configured, r.mu.rebuildAll = r.base.configured.withRestore(at, marks), true
	for id := range r.mu.tenants {
		r.mu.dirtyTenants[id] = struct{}{}
	}
	for id := range r.mu.keys {
		r.mu.dirtyKeys[id] = struct{}{}
	}
}

// reset drops all registry rows. The keys' last-use times survive in the previous table.
func (r *Rows) reset() {
	r.mu.tenants, r.mu.keys = map[claim.TenantID]*tenantRows{}, map[string]keyRow{}
	r.mu.invalid = map[registry.Ref]struct{}{}
	r.mu.dirtyTenants, r.mu.dirtyKeys = map[claim.TenantID]struct{}{}, map[string]struct{}{}
}

// touchTenant returns a tenant's rows and marks the tenant for rebuilding.
func (r *Rows) touchTenant(id claim.TenantID) *tenantRows {
	r.mu.dirtyTenants[id] = struct{}{}
	t := r.mu.tenants[id]
	if t == nil {
		t = &tenantRows{consumers: map[string]*Consumer{}, keys: map[string]struct{}{}, dirty: map[string]struct{}{}}
		r.mu.tenants[id] = t
	}
	return t
}

func (r *Rows) touchConsumer(id claim.TenantID, name string) *tenantRows {
	t := r.touchTenant(id)
	t.dirty[name] = struct{}{}
	return t
}

func (r *Rows) mergeTenant(row *registry.Tenant) error {
	t := r.touchTenant(row.ID)
	t.bare = nil
	switch {
	case row.Deleted || row.State == registry.TenantDeleted:
		return nil // another tenant may already have reused the name
	case row.ID <= 0:
		return errors.New("the tenant ID must be positive")
	case row.State < registry.TenantActive || row.State > registry.TenantDeleted:
		return fmt.Errorf("unknown tenant state %d", row.State)
	case !ValidConsumer(row.Name): // stored tenant names follow the rule for consumer names
		return errors.New("the tenant name is invalid")
	}
	if other, taken := r.mu.configured.byID.Lookup(row.ID); taken {
		return fmt.Errorf("the tenant ID is already used by the configured tenant %q", other.Name)
	}
	if _, taken := r.mu.configured.tenants.Lookup(row.Name); taken {
		return fmt.Errorf("the name is already used by the configured tenant %q", row.Name)
	}
	t.bare = &Tenant{
		ID: row.ID, Name: row.Name, Strict: row.StrictConsumers, State: row.State, Limits: row.Limits,
		Version: row.Version, Webhook: row.Webhook, fallback: r.base.fallback, groups: boundGroups(row.GroupBindings),
	}
	return nil
}

func (r *Rows) mergeConsumer(row *registry.Consumer) []error {
	t := r.touchConsumer(row.Tenant, row.Name)
	if row.Deleted {
		delete(t.consumers, row.Name)
		return nil
	}
	c, errs := rowConsumer(row)
	t.consumers[row.Name] = c // nil if the row is invalid
	return errs
}

// mergeUnreadable invalidates the cached copy of a row that can no longer be read.
func (r *Rows) mergeUnreadable(row *registry.Fault) {
	id, name, ok := row.Ref.Parts()
	switch {
	case row.Ref.Kind == registry.KindKey:
		r.dropKey(row.Ref.Name)
	case !ok: // a malformed reference matches no cached row
	case row.Ref.Kind == registry.KindTenant:
		r.touchTenant(id).bare = nil
	case row.Ref.Kind == registry.KindConsumer:
		r.touchConsumer(id, name).consumers[name] = nil
	}
}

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
	k := keyRow{tenant: row.Tenant, prefix: row.ConsumerPrefix, note: row.Note, origin: row.Origin, rotations: row.Rotations}
	key, usable, errs := rowKey(row)
	if _, taken := r.mu.configured.keys.Lookup(row.ID); taken {
		usable, errs = false, append(errs, errors.New("the key ID is already used by a configured key"))
	}
	if usable {
		k.key = key
	}
	r.mu.keys[row.ID] = k
	if row.Tenant != 0 {
		t := r.mu.tenants[row.Tenant]
		if t == nil { // the tenant's row may arrive later
			t = r.touchTenant(row.Tenant)
		}
		t.keys[row.ID] = struct{}{}
	}
	return errs
}

// Table builds a table from the current rows, or returns the previous one if nothing changed.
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
	t := &Table{tenants: from.tenants.Clone(), byID: from.byID.Clone(), keys: from.keys.Clone(), restored: r.mu.restored}
	r.rebuildTenants(t, from)
	r.rebuildKeys(t, last)
	r.mu.table, r.mu.rebuildAll = t, false
	// Not clear: iterating over a map that was once large stays slow.
	r.mu.dirtyTenants, r.mu.dirtyKeys = map[claim.TenantID]struct{}{}, map[string]struct{}{}
	return t
}

// rebuildTenants updates the changed tenants in t. It removes all old entries first, because a name
// may have moved from one tenant to another.
func (r *Rows) rebuildTenants(t, from *Table) {
	for id := range r.mu.dirtyTenants {
		old := t.byID.Get(id)
		if old == nil || old == r.mu.configured.byID.Get(id) {
			continue
		}
		t.byID.Delete(id)
		if t.tenants.Get(old.Name) == old {
			t.tenants.Delete(old.Name)
		}
	}
	for id := range r.mu.dirtyTenants {
		rows := r.mu.tenants[id]
		if from.byID.Get(id).acceptsKeys() != rows.bare.acceptsKeys() {
			for key := range rows.keys {
				r.mu.dirtyKeys[key] = struct{}{}
			}
		}
		if rows.bare == nil {
			if len(rows.consumers)+len(rows.keys) == 0 {
				delete(r.mu.tenants, id)
			}
			continue
		}
		built := rows.build(from.byID.Get(id), r.mu.restored, r.mu.marks)
		t.byID.Set(id, built)
		t.tenants.Set(built.Name, built)
	}
}

// build returns the tenant with its consumers. It takes the unchanged ones from the tenant's
// previous version, if there is one.
func (rows *tenantRows) build(previous *Tenant, r Restored, marks []string) *Tenant {
	changed := maps.Keys(rows.dirty)
	if previous == nil {
		previous, changed = &Tenant{}, maps.Keys(rows.consumers)
	}
	t := rows.bare.withConsumersOf(previous, r, marks)
	for name := range changed {
		t.removeAlias(name)
		switch c, exists := rows.consumers[name]; {
		case !exists:
			t.consumers.Delete(name)
		case c != nil && c.aliasRemoved:
			t.consumers.Delete(name)
			t.removedAliases.Set(name, c.aliasOf)
		case c != nil && c.aliasOf != "":
			t.consumers.Delete(name)
			t.addAlias(name, c.aliasOf)
		default:
			t.consumers.Set(name, c.withRestore(r))
		}
	}
	rows.dirty = map[string]struct{}{}
	return t
}

func (r *Rows) rebuildKeys(t, last *Table) {
	for id := range r.mu.dirtyKeys {
		if _, taken := r.mu.configured.keys.Lookup(id); taken {
			continue
		}
		t.keys.Delete(id)
		k, ok := r.mu.keys[id]
		if !ok || k.key == nil {
			continue
		}
		if k.tenant != 0 {
			if owner := t.byID.Get(k.tenant); !owner.acceptsKeys() || owner == r.mu.configured.byID.Get(k.tenant) {
				continue
			}
		}
		c := newCredential(k.key, k.tenant)
		c.principal.Stored, c.principal.Scopes, c.principal.ConsumerPrefix = true, k.key.Scopes, k.prefix
		c.note, c.origin, c.rotations = k.note, k.origin, k.rotations
		if before, was := last.keys.Lookup(id); was {
			c.use = before.use
		}
		t.keys.Set(id, c)
	}
}
