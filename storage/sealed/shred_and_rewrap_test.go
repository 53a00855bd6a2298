package sealed

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Shredding destroys a data key, so that the results encrypted with it can never be read again. The
// consumer "own" is declared and has its own key. Undeclared consumers, such as "x", use their
// tenant's. Shred takes a tenant, a consumer ("" for all) and an expected row version (0 for any).
func TestShredDestroysOneConsumersResultsOnEveryServer(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	c := successWithBody("a result")
	mine, others := key(1, "own", "e"), []claim.Key{key(1, "x", "e"), key(2, "own", "e")}
	for _, k := range append(others, mine) {
		b.claimAndComplete(b.Store, k, c)
	}
	replica := b.newRing(b.kms)
	b.wantResult(b.storeWithKeys(replica), mine, c)
	if err := b.ring.Shred(t.Context(), 1, "own", 0, registry.AuditEntry{}); !errors.Is(err, registry.ErrInvalid) {
		t.Fatalf("Shred without a reason = %v, want ErrInvalid", err)
	}
	b.wantResult(b.Store, mine, c)
	if err := b.ring.Shred(t.Context(), 1, "own", 0, auditReason()); err != nil {
		t.Fatal(err)
	}
	b.wantShredded(b.Store, mine, c)
	b.reloadRing(replica)
	b.wantShredded(b.storeWithKeys(replica), mine, c)
	for _, k := range others {
		b.wantResult(b.Store, k, c)
	}
	if _, own := b.storedKeys(1); own[0].Wrapped != nil || own[0].Shredded == 0 {
		t.Errorf("stored keys = %+v, want a tombstone without key material", own)
	}
	if e := b.auditLog()[0]; e.Action != "data_key.shred" || e.Actor != "key-1" || e.Reason != "because" || e.Tenant != 1 ||
		!strings.Contains(string(e.After), `"shredded_us"`) {
		t.Errorf("audit entry = %+v, want data_key.shred with its actor, reason and time", e)
	}
	page, err := b.List(t.Context(), listTenant(1))
	if err != nil || page.Records[0].Completion.Omitted != claim.Shredded || page.Records[0].Completion.ContentType != c.ContentType {
		t.Errorf("List = %v, %+v; want a shredded result with its content type", err, page.Records[0].Completion)
	}
	// A new result gets a new key. With the first 3 results, that makes 4 sealed (encrypted) ones.
	later := key(1, "own", "later")
	b.claimAndComplete(b.Store, later, c)
	b.wantResult(b.Store, later, c)
	if s := b.SealStats(); s.Sealed != 4 || s.Shredded == 0 || s.Damaged+s.Unavailable != 0 || s.StoredBytes != s.PlainBytes+4*Overhead {
		t.Errorf("stats = %+v, want 4 sealed results with one envelope's overhead each, some shredded reads and no failures", s)
	}
}

func TestResendIsStillAcceptedAfterShredding(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	k, c := key(1, "own", "e"), successWithBody("a result")
	rec := b.claimAndComplete(b.Store, k, c)
	if err := b.ring.Shred(t.Context(), 1, "own", 0, auditReason()); err != nil {
		t.Fatal(err)
	}
	again := completeTransition(&rec, c)
	found := b.onlyRecord(b.Transition(t.Context(), []claim.Transition{again}))
	if reply, more := again.Explain(&found, claim.FromTime(b.clock.Now())); more || reply.Status != claim.OK {
		t.Errorf("resent completion = %+v, want OK", reply)
	}
	otherAttempt := again
	otherAttempt.Attempt = attempt(2)
	found = b.onlyRecord(b.Transition(t.Context(), []claim.Transition{otherAttempt}))
	if reply, _ := otherAttempt.Explain(&found, claim.FromTime(b.clock.Now())); reply.Status != claim.Stale {
		t.Errorf("completion by another attempt = %+v, want Stale", reply)
	}
	// The same attempt also resends its result as a one-shot claim, which claims and completes in one call.
	oneShot := request(k, 1)
	oneShot.Record = c
	found = b.onlyRecord(b.InsertOrGet(t.Context(), []claim.Request{oneShot}))
	if a := claim.Decide(&found, &oneShot, claim.FromTime(b.clock.Now())).Answer; a.Decision != claim.Granted || !a.Recorded {
		t.Errorf("resent one-shot claim = %+v, want granted and recorded", a)
	}
}

// Results from before a consumer was declared are under its tenant's key. Shredding the consumer
// withholds them too, but not those of other consumers that share the key.
func TestShredCoversResultsUnderTheSharedTenantKey(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	c := successWithBody("a result")
	mine, other := key(1, "x", "before"), key(1, "y", "e")
	b.claimAndComplete(b.Store, mine, c)
	b.claimAndComplete(b.Store, other, c)
	if err := b.ring.Shred(t.Context(), 1, "x", 0, auditReason()); !errors.Is(err, ErrNoRow) {
		t.Fatalf("Shred of an undeclared consumer = %v, want ErrNoRow", err)
	}
	b.apply(registry.Change{
		ID: registry.ID{2}, Audit: []registry.AuditEntry{{Actor: "test", Action: "declare"}},
		Consumers: []registry.Write[registry.Consumer]{registry.Put(registry.Consumer{Tenant: 1, Name: "x"})},
	})
	b.reloadRing(b.ring)
	b.wantResult(b.Store, mine, c)
	b.claimAndComplete(b.Store, key(1, "x", "after"), c)
	if err := b.ring.Shred(t.Context(), 1, "x", 0, auditReason()); err != nil {
		t.Fatal(err)
	}
	b.wantShredded(b.Store, mine, c)
	b.wantShredded(b.Store, key(1, "x", "after"), c)
	b.wantResult(b.Store, other, c)
	// Old tombstones are evicted to make room for new keys, but never the one for the shared key.
	for range 3 * registry.DataKeysMax {
		if _, err := b.ring.Rotate(t.Context(), 1, "x", auditReason()); err != nil {
			t.Fatal(err)
		}
		b.wantShredded(b.Store, mine, c)
		if err := b.ring.Shred(t.Context(), 1, "x", 0, auditReason()); err != nil {
			t.Fatal(err)
		}
	}
	b.wantShredded(b.Store, mine, c)
	b.wantShredded(b.Store, key(1, "x", "after"), c) // even though its tombstone was evicted
	b.wantResult(b.Store, other, c)
}

// The tenant has more consumers than fit into one registry change.
func TestShredTenantCoversAllItsConsumers(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	const consumers = 2*shredRows + 3
	change := registry.Change{ID: registry.ID{2}, Audit: []registry.AuditEntry{{Actor: "test", Action: "declare"}}}
	for i := range consumers {
		change.Consumers = append(change.Consumers, registry.Put(registry.Consumer{Tenant: 1, Name: fmt.Sprint("c", i)}))
	}
	b.apply(change)
	b.reloadRing(b.ring)
	c := successWithBody("a result")
	for i := range consumers {
		b.claimAndComplete(b.Store, key(1, fmt.Sprint("c", i), "e"), c)
	}
	b.claimAndComplete(b.Store, key(1, "x", "e"), c)
	b.claimAndComplete(b.Store, key(2, "own", "e"), c)
	audit := auditReason()
	audit.Change = registry.ID{3}
	version := b.ring.cache.Load().tenants.Get(1).Version
	if err := b.ring.Shred(t.Context(), 1, "", version-1, auditReason()); !errors.Is(err, registry.ErrConflict) {
		t.Fatalf("Shred at an old version = %v, want ErrConflict", err)
	}
	b.wantResult(b.Store, key(1, "c0", "e"), c)
	for range 2 { // the second call is an idempotent resend
		if err := b.ring.Shred(t.Context(), 1, "", version, audit); err != nil {
			t.Fatal(err)
		}
	}
	for i := range consumers {
		b.wantShredded(b.Store, key(1, fmt.Sprint("c", i), "e"), c)
	}
	b.wantShredded(b.Store, key(1, "x", "e"), c)
	b.wantResult(b.Store, key(2, "own", "e"), c)
}

func TestRecreatedConsumerCannotReadOldResults(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	k, c := key(1, "own", "e"), successWithBody("a result")
	b.claimAndComplete(b.Store, k, c)
	row := *b.ring.cache.Load().consumers.Get(owner{1, "own"})
	b.apply(registry.Change{
		ID: registry.ID{2}, Audit: []registry.AuditEntry{{Actor: "test", Action: "delete"}},
		Consumers: []registry.Write[registry.Consumer]{registry.Delete(row)},
	})
	loaded, err := b.reg.Load(t.Context(), row.Revision)
	if err != nil {
		t.Fatal(err)
	}
	b.ring.Update(loaded)
	b.wantShredded(b.Store, k, c)
	b.apply(registry.Change{
		ID: registry.ID{3}, Audit: []registry.AuditEntry{{Actor: "test", Action: "declare"}},
		Consumers: []registry.Write[registry.Consumer]{registry.Put(registry.Consumer{Tenant: 1, Name: "own"})},
	})
	b.reloadRing(b.ring)
	b.wantShredded(b.Store, k, c)
}

func TestShreddedSecretsLeaveMemory(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	b.claimAndComplete(b.Store, key(1, "own", "e"), successWithBody("a result"))
	if len(b.ring.mu.secrets) != 1 {
		t.Fatalf("%d keys are unwrapped, want 1", len(b.ring.mu.secrets))
	}
	own := owner{1, "own"}
	k := b.ring.cache.Load().consumers.Get(own).DataKeys[0]
	if err := b.ring.Shred(t.Context(), 1, "own", 0, auditReason()); err != nil {
		t.Fatal(err)
	}
	if len(b.ring.mu.secrets) != 0 {
		t.Error("a shredded key is in memory")
	}
	if _, err := b.ring.secret(t.Context(), own, k); err == nil { // like an unwrap that was in flight during Shred
		t.Error("the ring returned a shredded key")
	}
}

func TestRegistryAcceptsARowWithTheMostAndLargestKeys(t *testing.T) {
	t.Parallel()
	row := registry.Consumer{Tenant: 1, Name: strings.Repeat("n", registry.NameCharsMax), Note: strings.Repeat("\"", registry.TextBytesMax)}
	for i := range registry.RaisesMax {
		row.Raises = append(row.Raises, registry.Raise{At: claim.Never - 1000 + claim.Time(i), From: 1 << 60})
	}
	for i := range registry.DataKeysMax {
		row.DataKeys = append(row.DataKeys, registry.DataKey{
			ID: 1<<32 - 1 - uint32(i), Wrapped: make([]byte, registry.WrappedBytesMax), KEK: strings.Repeat("k", registry.KindCharsMax), Created: claim.Never,
		})
	}
	c := registry.Change{ID: registry.ID{1}, Consumers: []registry.Write[registry.Consumer]{registry.Put(row)}, Audit: []registry.AuditEntry{{Actor: "a", Action: "b"}}}
	if _, err := c.Prepare(); err != nil {
		doc, _ := json.Marshal(row)
		t.Errorf("Prepare rejected the row: %v (%d bytes)", err, len(doc))
	}
}
