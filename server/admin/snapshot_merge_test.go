package admin

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// describeSnapshot returns the aliases, keys and consumers of a snapshot, which is an immutable
// cache of the registry's rows.
func describeSnapshot(s *snapshot) string {
	text := fmt.Sprint(maps.Collect(s.aliases.All()), slices.Sorted(s.keys.Keys()))
	for id := range claim.TenantID(3) {
		text += fmt.Sprint(slices.Sorted(s.consumers.Get(id).Keys()), slices.Sorted(s.tenantKeys.Get(id).Keys()))
	}
	return text
}

func TestMergedSnapshotEqualsAFullLoadAndLeavesThePreviousOne(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		var snap snapshot
		consumers, keys := map[consumerName]registry.Consumer{}, map[string]registry.Key{}
		for range rapid.IntRange(1, 20).Draw(t, "steps") {
			head := registry.Head{Deleted: rapid.IntRange(0, 3).Draw(t, "deleted") == 0}
			id, name := claim.TenantID(rapid.IntRange(1, 2).Draw(t, "tenant")), rapid.StringMatching("[abc]").Draw(t, "name")
			consumer := registry.Consumer{Head: head, Tenant: id, Name: name, AliasOf: rapid.StringMatching("[pq]?").Draw(t, "alias of")}
			key := registry.Key{Head: head, Tenant: id, ID: name}
			consumers[consumerName{id, name}], keys[name] = consumer, key

			previous, before := snap, describeSnapshot(&snap)
			snap = snap.merged(&registry.Changes{Consumers: []registry.Consumer{consumer}, Keys: []registry.Key{key}})
			whole := snap.merged(&registry.Changes{Full: true, Consumers: slices.Collect(maps.Values(consumers)), Keys: slices.Collect(maps.Values(keys))})
			if got, want := describeSnapshot(&snap), describeSnapshot(&whole); got != want || describeSnapshot(&previous) != before {
				t.Fatalf("got %s, want %s; the previous snapshot went from %s to %s", got, want, before, describeSnapshot(&previous))
			}
		}
	})
}

func TestTenantKeepsANameThatADeletedOneHad(t *testing.T) {
	t.Parallel()
	snap := new(snapshot).merged(&registry.Changes{Tenants: []registry.Tenant{{ID: 2, Name: "shop", State: registry.TenantDeleting}}})
	snap = snap.merged(&registry.Changes{Tenants: []registry.Tenant{
		{ID: 3, Name: "shop", State: registry.TenantActive}, {ID: 2, Name: "shop", State: registry.TenantDeleted},
	}})
	if got := snap.byName.Get("shop"); got == nil || got.ID != 3 {
		t.Errorf("the name resolves to %v, want tenant 3", got)
	}
}
