package sealed

import (
	"testing"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// load returns the registry's changes after a revision, or a full snapshot for 0. The registry
// stores the data keys of tenants and consumers, and each server's ring caches them.
func (b *fixture) load(since registry.Revision) registry.Changes {
	b.t.Helper()
	c, err := b.reg.Load(b.t.Context(), since)
	if err != nil {
		b.t.Fatal(err)
	}
	return c
}

// The server's reload loop can deliver a full or incremental snapshot that it loaded before the
// ring's own latest read of the registry.
func TestStaleUpdateDoesNotOverwriteNewerKeys(t *testing.T) {
	t.Parallel()
	for name, full := range map[string]bool{"full snapshot": true, "incremental snapshot": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newFixture(t)
			applyStale := func(c registry.Changes) {
				c.Full = full
				b.ring.Update(c)
			}
			beforeAnyKey := b.load(0)
			k, c := key(1, "own", "e"), successWithBody("a result")
			b.claimAndComplete(b.Store, k, c)
			afterFirstKey := b.load(0)
			applyStale(beforeAnyKey)
			if _, own, ok := b.ring.cache.Load().keysForWrite(1, "own"); !ok || len(own) != 1 {
				t.Errorf("the consumer's keys = %+v, want the first key to remain", own)
			}
			// Shredding destroys the consumer's key, and so its results.
			if err := b.ring.Shred(t.Context(), 1, "own", 0, auditReason()); err != nil {
				t.Fatal(err)
			}
			applyStale(afterFirstKey)
			b.wantShredded(b.Store, k, c) // the stale update has not revived the key
			if len(b.ring.mu.secrets) != 0 {
				t.Error("a shredded key is in memory again")
			}
			// The undeclared consumer "x" uses the tenant's key, which is newer than the stale snapshot.
			later := key(1, "x", "later")
			b.claimAndComplete(b.Store, later, c)
			applyStale(afterFirstKey)
			b.wantResult(b.Store, later, c)
		})
	}
}

func TestStaleUpdateDoesNotUndoConsumerChanges(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	b.claimAndComplete(b.Store, key(1, "own", "e"), successWithBody("a result"))
	stale := b.load(0)
	row := *b.ring.cache.Load().consumers.Get(owner{1, "own"})
	b.apply(registry.Change{
		ID: registry.ID{2}, Audit: []registry.AuditEntry{{Actor: "test", Action: "change"}},
		Consumers: []registry.Write[registry.Consumer]{registry.Delete(row), registry.Put(registry.Consumer{Tenant: 1, Name: "new"})},
	})
	if err := b.ring.refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	b.ring.Update(stale)
	table := b.ring.cache.Load()
	if _, ok := table.keys(owner{1, "own"}); ok {
		t.Error("a deleted consumer is back")
	}
	if o, _, ok := table.keysForWrite(1, "own"); !ok || o != (owner{tenant: 1}) {
		t.Errorf("the deleted consumer's results use the keys of %s, want the tenant's", o)
	}
	if _, ok := table.keys(owner{1, "new"}); !ok {
		t.Error("a new consumer is forgotten")
	}
	// A current full snapshot has no tombstones, so the cache drops its own.
	b.ring.Update(b.load(0))
	if n := b.ring.cache.Load().consumers.Len(); n != 2+1-1 {
		t.Errorf("%d consumers are cached, want 2 (the fixture's two, plus one added, minus one deleted)", n)
	}
}

// After a restore from backup, the ring drops keys that the registry no longer has. It learns of
// the restore from the server's reload loop (Update) or from its own refresh.
func TestRegistryRestoreDropsCachedKeys(t *testing.T) {
	t.Parallel()
	refresh := func(b *fixture) {
		b.t.Helper()
		if err := b.ring.refresh(b.t.Context()); err != nil {
			b.t.Fatal(err)
		}
	}
	for name, detectRestore := range map[string]func(*fixture, registry.Changes){
		"the loop":                     func(b *fixture, back registry.Changes) { b.ring.Update(back) },
		"a refresh":                    func(b *fixture, _ registry.Changes) { refresh(b) },
		"a refresh, and then the loop": func(b *fixture, back registry.Changes) { refresh(b); b.ring.Update(back) },
		"the loop, and then a refresh": func(b *fixture, back registry.Changes) { b.ring.Update(back); refresh(b) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newFixture(t)
			replaceable := &replaceableRegistry{Registry: b.reg}
			b.reg = replaceable
			b.ring = b.newRing(b.kms)
			b.Store = b.storeWithKeys(b.ring)
			b.claimAndComplete(b.Store, key(1, "own", "e"), successWithBody("a result"))
			b.claimAndComplete(b.Store, key(1, "x", "e"), successWithBody("a result"))
			now := b.load(0)
			b.ring.Update(now)
			replaceable.Registry = newFixture(t).reg // as it was before any key
			restored := b.load(now.Revision)
			if !restored.Full || restored.Revision >= now.Revision {
				t.Fatalf("restored snapshot = %+v, want a full one with a revision below %d", restored, now.Revision)
			}
			detectRestore(b, restored)
			table := b.ring.cache.Load()
			if _, own, ok := table.keysForWrite(1, "own"); !ok || len(own) != 0 {
				t.Errorf("the consumer's keys = %+v, want none", own)
			}
			if _, shared, ok := table.keysForWrite(1, "x"); !ok || len(shared) != 0 || table.revision >= now.Revision {
				t.Errorf("the tenant's keys = %+v at revision %d, want none at the restored revision", shared, table.revision)
			}
			k, c := key(1, "own", "after"), successWithBody("a result") // needs a new key, stored in the restored registry
			b.claimAndComplete(b.Store, k, c)
			b.wantResult(b.storeWithKeys(b.newRing(b.kms)), k, c)
			if b.ring.Update(restored); name != "the loop" { // the loop delivers a restore only once
				if _, own, _ := b.ring.cache.Load().keysForWrite(1, "own"); len(own) != 1 {
					t.Errorf("the consumer's keys = %+v, want the new key to survive the delayed update", own)
				}
			}
		})
	}
}

type replaceableRegistry struct{ registry.Registry }

func TestDeletedTenantsCompletionsAreStoredWithoutBodies(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	at := b.ring.cache.Load().revision + 1
	b.ring.Update(registry.Changes{Revision: at, Tenants: []registry.Tenant{{Head: registry.Head{Revision: at, Deleted: true}, ID: 2}}})
	if _, _, ok := b.ring.cache.Load().keysForWrite(2, "x"); ok {
		t.Error("the cache still has a key owner for the deleted tenant")
	}
	// The claim carries its result, so one call claims and completes the event.
	oneShot := request(key(2, "x", "e"), 1)
	oneShot.Record = successWithBody("a result")
	rec := b.onlyRecord(b.InsertOrGet(t.Context(), []claim.Request{oneShot}))
	if raw := b.get(b.rawStore, oneShot.Key).Record; rec.Completion.Omitted != claim.Unreadable || len(raw.Completion.Body) != 0 {
		t.Errorf("returned %+v, stored %+v; want an unreadable result with no stored body", rec.Completion, raw.Completion)
	}
}

// Cached keys of the row still work. Its other keys count as unavailable, not as shredded.
func TestUnreadableRegistryRowKeepsItsCachedKeys(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	k, c := key(1, "own", "e"), successWithBody("a result")
	b.claimAndComplete(b.Store, k, c)
	all := b.load(0)
	damaged := all
	damaged.Consumers, damaged.Unreadable = nil, nil
	for _, row := range all.Consumers {
		if row.Tenant != 1 || row.Name != "own" {
			damaged.Consumers = append(damaged.Consumers, row)
			continue
		}
		damaged.Unreadable = append(damaged.Unreadable, registry.Fault{
			Stored: registry.Stored{Ref: registry.ConsumerRef(1, "own"), Tenant: 1},
		})
	}
	if len(damaged.Unreadable) != 1 {
		t.Fatal("the consumer's row is missing from the snapshot")
	}
	b.ring.Update(damaged)
	b.wantResult(b.Store, k, c)
	if !b.ring.cache.Load().hasUnreadableRow(1, "own") {
		t.Error("the row is not marked unreadable, so its unknown keys would count as shredded")
	}
	b.ring.Update(all)
	if b.ring.cache.Load().hasUnreadableRow(1, "own") {
		t.Error("the row is still marked unreadable after a good reload")
	}
	b.wantResult(b.Store, k, c)
}
