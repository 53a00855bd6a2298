package sealed

import (
	"testing"

	"github.com/warifu/warifu/storage/registry"
)

func TestDeletedTenantLosesItsConsumerKeys(t *testing.T) {
	t.Parallel()
	var r Ring
	r.cache.Store(newSnapshot())
	r.Update(registry.Changes{Consumers: []registry.Consumer{{Tenant: 1, Name: "c"}, {Tenant: 2, Name: "c"}}})
	r.Update(registry.Changes{Tenants: []registry.Tenant{{ID: 1, State: registry.TenantDeleted}}})
	if left := r.cache.Load().consumers; left.Len() != 1 || left.Get(owner{2, "c"}).Name != "c" {
		t.Errorf("cached consumers = %v, want only tenant 2's", left)
	}
}
