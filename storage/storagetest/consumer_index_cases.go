package storagetest

import (
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// These cases cover ConsumerIndex.Consumers, which lists the names of a tenant's consumers that have
// records, in byte order.

// claimFor inserts the given number of records for each consumer.
func (e *activityEnv) claimFor(tenant claim.TenantID, records int, consumers ...string) {
	e.Helper()
	var reqs []claim.Request
	for i := range records {
		for _, name := range consumers {
			reqs = append(reqs, requestFor(claim.Key{Tenant: tenant, Consumer: name, EventID: fmt.Sprint(e.now(), "-", i)}, 1))
		}
	}
	for batch := range slices.Chunk(reqs, claim.BatchItemsMax) {
		e.insert(batch...)
	}
}

// wantConsumers checks the first limit names that sort at or after from.
func (e *activityEnv) wantConsumers(from string, limit int, want ...string) {
	e.Helper()
	got, err := e.Records.Consumers(e.Context(), storage.ConsumerQuery{Tenant: testTenant, From: from, Limit: limit})
	if err != nil || !slices.Equal(got, want) {
		e.Fatalf("%d consumers from %q: %q, %v; want %q", limit, from, got, err, want)
	}
}

func consumerPages(e *activityEnv) {
	for _, tenant := range otherTenants {
		e.claimFor(tenant, 1, "0", "other", "zz")
	}
	e.wantConsumers("", 1)
	e.claimFor(testTenant, 200, "a", "a.b", "z")
	e.claimFor(testTenant, 1, "B", "a-", "ab")
	for range 2 {
		e.wantConsumers("", storage.ListLimitMax, "B", "a", "a-", "a.b", "ab", "z")
		e.wantConsumers("", 2, "B", "a")
		e.wantConsumers("a", 1, "a")
		e.wantConsumers("a\x00", 2, "a-", "a.b")
		e.wantConsumers("a\xff", 2, "z")
		e.wantConsumers("z0", 2)
		e.reopen()
	}
	for _, limit := range []int{0, storage.ListLimitMax + 1} {
		if _, err := e.Records.Consumers(e.Context(), storage.ConsumerQuery{Tenant: testTenant, Limit: limit}); err == nil {
			e.Errorf("the limit %d was accepted", limit)
		}
	}
}

// consumerShards uses enough names that a sharded store must merge all its shards.
func consumerShards(e *activityEnv) {
	var names []string
	for i := range 150 {
		names = append(names, fmt.Sprintf("c%03d", i))
	}
	e.claimFor(testTenant, 1, names...)
	e.wantConsumers("", storage.ListLimitMax, names...)
}

// consumerDeletions checks that a consumer is listed until its last record is swept or purged.
func consumerDeletions(e *activityEnv) {
	e.claimFor(testTenant, 20, "gone", "stays")
	e.clock.Advance(365 * 24 * time.Hour)
	e.claimFor(testTenant, 1, "new", "stays")
	e.wantConsumers("", 5, "gone", "new", "stays")
	e.wantSwept(40) // the first 20 records of each consumer
	e.wantConsumers("", 5, "new", "stays")
	e.wantConsumers("", 1, "new")
	e.claimFor(testTenant, 1, "gone")
	e.wantConsumers("", 1, "gone")
	e.wantPurged(storage.TenantStep{Tenant: testTenant, Limit: 10}, 3)
	e.wantConsumers("", 5)
}
