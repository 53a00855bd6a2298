package admin

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/warifu/warifu/internal/cowmap"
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

// snapshot is an immutable copy of the registry's tenants, consumers and keys. Successive snapshots
// share what did not change.
type snapshot struct {
	tenants    cowmap.Map[claim.TenantID, *registry.Tenant]
	byName     cowmap.Map[string, *registry.Tenant]
	consumers  cowmap.Map[claim.TenantID, consumerRows]
	aliases    cowmap.Map[consumerName, []string] // sorted
	keys       cowmap.Map[string, *registry.Key]
	tenantKeys cowmap.Map[claim.TenantID, keyRows]
	lastTenant claim.TenantID
}

type (
	consumerRows = cowmap.Map[string, *registry.Consumer]
	keyRows      = cowmap.Map[string, *registry.Key]
)

type consumerName struct {
	tenant claim.TenantID
	name   string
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

// consumer returns a consumer's row, which may be retired, or nil.
func (s *snapshot) consumer(id claim.TenantID, name string) *registry.Consumer {
	return s.consumers.Get(id).Get(name)
}

// consumersOf returns a tenant's consumers whose names have the prefix, sorted by name. For paging,
// it skips names up to and including `after`.
func (s *snapshot) consumersOf(id claim.TenantID, prefix, after string) []*registry.Consumer {
	var out []*registry.Consumer
	for c := range s.consumers.Get(id).Values() {
		if !c.Retired && c.Name > after && strings.HasPrefix(c.Name, prefix) {
			out = append(out, c)
		}
	}
	slices.SortFunc(out, func(a, b *registry.Consumer) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

// declared returns a consumer, or nil if it was never declared or has been deleted (retired).
func (s *snapshot) declared(id claim.TenantID, name string) *registry.Consumer {
	if c := s.consumer(id, name); c != nil && !c.Retired {
		return c
	}
	return nil
}

// keysOf returns a tenant's API keys whose IDs are greater than `after`, sorted by ID. Tenant 0 is
// the platform.
func (s *snapshot) keysOf(id claim.TenantID, after string) []*registry.Key {
	var out []*registry.Key
	for key := range s.tenantKeys.Get(id).Values() {
		if key.ID > after {
			out = append(out, key)
		}
	}
	slices.SortFunc(out, func(a, b *registry.Key) int { return cmp.Compare(a.ID, b.ID) })
	return out
}

func (s *snapshot) tenantsAfter(after claim.TenantID) []*registry.Tenant {
	var out []*registry.Tenant
	for t := range s.tenants.Values() {
		if t.ID > after {
			out = append(out, t)
		}
	}
	slices.SortFunc(out, func(a, b *registry.Tenant) int { return cmp.Compare(a.ID, b.ID) })
	return out
}
