package daemon

import (
	"context"
	"errors"
	"uuid"

	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// devConsumers are declared by `warifu dev` so that load tests run without setup. By default, a
// load test uses only consumers with the label "loadtest".
var devConsumers = []registry.Consumer{
	{Name: "loadtest"},
	{Name: "loadtest-hold", Hold: true},
	{Name: "loadtest-other", Sliding: true},
}

// missingConsumers returns the devConsumers that were never declared. Consumers that are modified,
// deleted or corrupt are left alone.
func missingConsumers(snapshot *registry.Changes, dev claim.TenantID) (out []registry.Consumer) {
	seen := map[registry.Ref]bool{}
	for i := range snapshot.Consumers {
		seen[registry.ConsumerRef(snapshot.Consumers[i].Tenant, snapshot.Consumers[i].Name)] = true
	}
	for i := range snapshot.Unreadable {
		seen[snapshot.Unreadable[i].Ref] = true
	}
	for _, c := range devConsumers {
		if seen[registry.ConsumerRef(dev, c.Name)] {
			continue
		}
		c.Tenant, c.Labels, c.Note = dev, []string{"loadtest"}, "created by warifu dev"
		out = append(out, c)
	}
	return out
}

// seedAttemptsMax limits retries after conflicts with servers that start concurrently.
const seedAttemptsMax = 8

// seed creates the dev tenant, its consumers and both API keys, unless they exist.
func seed(ctx context.Context, reg registry.Registry, tenantKey, platformKey tenant.Key) error {
	for try := 1; ; try++ {
		c, err := seedChange(ctx, reg, tenantKey, platformKey)
		if err != nil || len(c.Audit) == 0 {
			return err
		}
		_, err = reg.Apply(ctx, c)
		if err == nil || !errors.Is(err, registry.ErrConflict) || try == seedAttemptsMax {
			return err
		}
	}
}

func seedChange(ctx context.Context, reg registry.Registry, tenantKey, platformKey tenant.Key) (registry.Change, error) {
	c := registry.Change{ID: registry.ID(uuid.New())}
	snapshot, err := reg.Load(ctx, 0)
	if err != nil {
		return c, err
	}
	audit := func(tenantID claim.TenantID, action, target string) {
		c.Audit = append(c.Audit, registry.AuditEntry{Tenant: tenantID, Actor: "warifu dev", Action: action, Target: target, Reason: "initial setup"})
	}
	for i := range snapshot.Unreadable {
		if row := &snapshot.Unreadable[i]; row.Ref.Kind == registry.KindTenant && row.Label == devTenantName {
			return c, row.Err // the tenant exists, but its row is corrupt
		}
	}
	dev := claim.TenantID(0)
	for i := range snapshot.Tenants {
		if t := &snapshot.Tenants[i]; !t.Deleted && t.Name == devTenantName && t.State != registry.TenantDeleted {
			dev = t.ID
		}
	}
	if dev == 0 {
		dev = snapshot.LastTenant + 1
		c.Tenants = []registry.Write[registry.Tenant]{registry.Put(registry.Tenant{ID: dev, Name: devTenantName, State: registry.TenantActive})}
		audit(dev, "tenant.create", devTenantName)
	}
	for _, consumer := range missingConsumers(&snapshot, dev) {
		c.Consumers = append(c.Consumers, registry.Put(consumer))
		audit(dev, "consumer.put", consumer.Name)
	}
	stored := map[string]bool{}
	for i := range snapshot.Keys {
		stored[snapshot.Keys[i].ID] = !snapshot.Keys[i].Deleted
	}
	for _, k := range []struct {
		key    tenant.Key
		of     claim.TenantID
		scopes tenant.Scope
	}{
		{tenantKey, dev, tenant.ScopeClaim | tenant.ScopeRead | tenant.ScopeResolve | tenant.ScopeAdminTenant},
		{platformKey, 0, tenant.ScopeRead | tenant.ScopeResolve | tenant.ScopeAdminTenant | tenant.ScopeAdminPlatform},
	} {
		if stored[k.key.ID] {
			continue
		}
		c.Keys = append(c.Keys, registry.Put(registry.Key{
			ID: k.key.ID, Tenant: k.of, Secret: registry.Hash(k.key.SecretSHA256), Scopes: k.scopes.Names(), Note: "created by warifu dev",
		}))
		audit(k.of, "key.create", k.key.ID)
	}
	return c, nil
}
