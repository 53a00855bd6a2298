package tenant

import (
	"testing"
	"time"

	"github.com/warifu/warifu/storage/registry"
)

// A binding gives a group access to a tenant. A registry rollback brings a removed binding back,
// and the server must keep it disabled and remove it again once the registry accepts writes.
func TestRemovedGroupBindingStaysRemovedAfterARollback(t *testing.T) {
	t.Parallel()
	devs := registry.GroupBinding{Group: "devs", Scopes: []string{"read"}, ID: registry.NewID()}
	leads := registry.GroupBinding{Group: "leads", Scopes: []string{"read"}, ID: registry.NewID()}
	for name, state := range map[string]registry.TenantState{"unbound": active, "tenant deleted": registry.TenantDeleting} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			store := &readOnly{}
			withSyncer(t, func(w *syncFixture, cfg *SyncConfig) { store.Registry, cfg.Registry = w.registry, store }, func(w *syncFixture) {
				put := func(version int64, state registry.TenantState, bindings ...registry.GroupBinding) {
					row := tenantRow(1, "shop", state)
					row.Version, row.GroupBindings = version, bindings
					w.apply(registry.Change{Tenants: []registry.Write[registry.Tenant]{registry.Put(row)}})
					w.wait(2 * time.Second)
				}
				member := func(group string) bool {
					_, ok := w.dir.Member("shop", w.dir.Table().Groups([]string{group}), "", time.Now())
					return ok
				}
				put(0, active, devs, leads)
				if !member("devs") {
					w.Fatal("the binding gives no access")
				}
				rollBack := w.registry.Backup()
				put(1, state, leads)
				rollBack()
				w.wait(time.Minute)
				if member("devs") || member("leads") != (state == active) {
					w.Errorf("after the rollback: devs has access = %v, leads = %v; want only leads, and only of an active tenant", member("devs"), member("leads"))
				}

				store.writable.Store(true)
				w.wait(time.Minute)
				stored, err := w.registry.Load(w.Context(), 0)
				if err != nil || (len(stored.Tenants[0].GroupBindings) == 1) != (state == active) || stored.Tenants[0].Version != 2 {
					w.Fatalf("after the write-back: tenants = %+v (error %v), want version 2 without the removed bindings", stored.Tenants, err)
				}
				again := devs
				again.ID = registry.NewID()
				if put(2, active, again); !member("devs") {
					w.Error("the group cannot be bound again")
				}
			})
		})
	}
}
