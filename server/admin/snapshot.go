package admin

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// snapshotCache holds the latest snapshot. Every use refreshes it, so administrators never see
// stale data. If nothing has changed, a refresh reads only one row.
type snapshotCache struct {
	lock     chan struct{} // a cancellable mutex that guards the other fields
	revision registry.Revision
	snapshot
}

// snapshot is an immutable copy of the registry's tenants, consumers and keys.
type snapshot struct {
	tenants    map[claim.TenantID]*registry.Tenant
	byName     map[string]*registry.Tenant
	consumers  map[claim.TenantID]map[string]*registry.Consumer
	keys       map[string]*registry.Key
	lastTenant claim.TenantID
}

func (a *Admin) loadSnapshot(ctx context.Context) (*snapshot, error) {
	cache := &a.cache
	select {
	case cache.lock <- struct{}{}:
		defer func() { <-cache.lock }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	c, err := a.cfg.Registry.Load(ctx, cache.revision)
	if err != nil {
		return nil, err
	}
	if c.Revision != cache.revision || c.Full {
		cache.snapshot = cache.merged(&c)
		cache.revision = c.Revision
	}
	snap := cache.snapshot
	return &snap, nil
}

// merged returns a copy of s with c applied.
func (s *snapshot) merged(c *registry.Changes) snapshot {
	out := snapshot{lastTenant: c.LastTenant}
	if c.Full {
		out.tenants, out.consumers, out.keys = map[claim.TenantID]*registry.Tenant{}, map[claim.TenantID]map[string]*registry.Consumer{}, map[string]*registry.Key{}
	} else {
		out.tenants, out.consumers, out.keys = maps.Clone(s.tenants), maps.Clone(s.consumers), maps.Clone(s.keys)
	}
	for i := range c.Tenants {
		putOrDelete(out.tenants, c.Tenants[i].ID, &c.Tenants[i], c.Tenants[i].Deleted)
	}
	copied := map[claim.TenantID]bool{}
	for i := range c.Consumers {
		row := &c.Consumers[i]
		if !copied[row.Tenant] {
			copied[row.Tenant] = true
			if out.consumers[row.Tenant] = maps.Clone(out.consumers[row.Tenant]); out.consumers[row.Tenant] == nil {
				out.consumers[row.Tenant] = map[string]*registry.Consumer{}
			}
		}
		putOrDelete(out.consumers[row.Tenant], row.Name, row, row.Deleted)
	}
	for i := range c.Keys {
		putOrDelete(out.keys, c.Keys[i].ID, &c.Keys[i], c.Keys[i].Deleted)
	}
	out.dropUnreadable(c.Unreadable)
	out.byName = make(map[string]*registry.Tenant, len(out.tenants))
	for _, t := range out.tenants {
		if t.State != registry.TenantDeleted {
			out.byName[t.Name] = t
		}
	}
	return out
}

// dropUnreadable removes the rows that have changed in the registry but cannot be decoded. Keeping
// their cached copies would show outdated data.
func (s *snapshot) dropUnreadable(errs []registry.Fault) {
	for _, f := range errs {
		switch f.Ref.Kind {
		case registry.KindTenant:
			delete(s.tenants, f.Tenant)
		case registry.KindConsumer:
			_, name, _ := f.Ref.Parts()
			if rows, ok := s.consumers[f.Tenant]; ok {
				rows = maps.Clone(rows)
				delete(rows, name)
				s.consumers[f.Tenant] = rows
			}
		case registry.KindKey:
			delete(s.keys, f.Ref.Name)
		case registry.KindFinding, registry.KindJob: // not part of a snapshot
		}
	}
}

func putOrDelete[K comparable, R any](rows map[K]*R, at K, row *R, deleted bool) {
	if deleted {
		delete(rows, at)
		return
	}
	rows[at] = row
}

// consumersOf returns a tenant's consumers whose names have the prefix, sorted by name. For paging,
// it skips names up to and including `after`.
func (s *snapshot) consumersOf(id claim.TenantID, prefix, after string) []*registry.Consumer {
	var out []*registry.Consumer
	for _, c := range s.consumers[id] {
		if !c.Retired && c.Name > after && strings.HasPrefix(c.Name, prefix) {
			out = append(out, c)
		}
	}
	slices.SortFunc(out, func(a, b *registry.Consumer) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

// declared returns a consumer, or nil if it was never declared or has been deleted (retired).
func (s *snapshot) declared(id claim.TenantID, name string) *registry.Consumer {
	if c := s.consumers[id][name]; c != nil && !c.Retired {
		return c
	}
	return nil
}

// keysOf returns a tenant's API keys whose IDs are greater than `after`, sorted by ID. Tenant 0 is
// the platform.
func (s *snapshot) keysOf(id claim.TenantID, after string) []*registry.Key {
	var out []*registry.Key
	for _, key := range s.keys {
		if key.Tenant == id && key.ID > after {
			out = append(out, key)
		}
	}
	slices.SortFunc(out, func(a, b *registry.Key) int { return cmp.Compare(a.ID, b.ID) })
	return out
}

func (s *snapshot) tenantsAfter(after claim.TenantID) []*registry.Tenant {
	var out []*registry.Tenant
	for _, t := range s.tenants {
		if t.ID > after {
			out = append(out, t)
		}
	}
	slices.SortFunc(out, func(a, b *registry.Tenant) int { return cmp.Compare(a.ID, b.ID) })
	return out
}
