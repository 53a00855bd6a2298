package reliability_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/pebble"
)

// TestUpgradeFilterCoversTheWritesOfARelease alternates the current driver with a released server
// that is killed. The driver must load its filter without a scan, and grant no stored event again.
func TestUpgradeFilterCoversTheWritesOfARelease(t *testing.T) {
	t.Parallel()
	fromEach(t, sinceProxy, func(t *testing.T, old *version) { //nolint:thelper // a subtest
		y := newYard(t, newSite(t, "", 1), old)
		stored := 0
		for round := range 2 {
			y.days(old.program)
			y.servers[0].mustKill()
			now := reclaimAll(t, y.hosts[0].data(), fmt.Sprint("round-", round))
			if now <= stored {
				t.Fatalf("the release added no record to %d", stored)
			}
			stored = now + 1
			y.servers[0] = y.hosts[0].start()
		}
		y.days(old.program)
	})
}

// reclaimAll claims every stored event again and then a new one. It returns how many were stored.
func reclaimAll(t *testing.T, dir, newEvent string) int {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	// With the default FilterKeysMin, the driver would scan a store this small. With the default
	// MemTableBytes, it would read the tables' keys instead of their filters.
	store, err := pebble.Open(pebble.Config{Dir: dir, Clock: time.Now, FilterKeysMin: 4, MemTableBytes: 64})
	must(err)
	defer func() { must(store.Close()) }()
	if stats, err := store.Stats(t.Context()); err != nil || !stats.Filter.Ready {
		t.Fatalf("the filter is not ready: %+v, %v", stats.Filter, err)
	}
	var keys []claim.Key
	must(store.Scan(t.Context(), func(key claim.Key) error { keys = append(keys, key); return nil }))
	stored := len(keys)
	keys = append(keys, claim.Key{Tenant: 1, Consumer: "driver", EventID: newEvent})
	attempt := claim.AttemptID{byte(stored), 1}
	for i, key := range keys {
		found, err := store.InsertOrGet(t.Context(), []claim.Request{{
			Key: key, Attempt: attempt, InsertBefore: claim.Never, Lease: claim.LeaseDefault, Policy: claim.DefaultPolicy(),
		}})
		must(err)
		if granted := found[0].Record.AttemptID == attempt; granted != (i == stored) {
			t.Errorf("%v: granted is %v", key, granted)
		}
	}
	return stored
}
