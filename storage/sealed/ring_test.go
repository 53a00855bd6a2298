package sealed

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

func auditReason() registry.AuditEntry { return registry.AuditEntry{Actor: "key-1", Reason: "because"} }

// storedKeys returns the registry's data keys of a tenant and of its consumer "own".
func (b *fixture) storedKeys(tenant claim.TenantID) (shared, own []registry.DataKey) {
	b.t.Helper()
	c, err := b.reg.Load(b.t.Context(), 0)
	if err != nil {
		b.t.Fatal(err)
	}
	for _, row := range c.Tenants {
		if row.ID == tenant {
			shared = row.DataKeys
		}
	}
	for _, row := range c.Consumers {
		if row.Tenant == tenant && row.Name == "own" {
			own = row.DataKeys
		}
	}
	return shared, own
}

func (b *fixture) auditLog() []registry.AuditEntry {
	b.t.Helper()
	page, err := b.reg.Audit(b.t.Context(), registry.AuditQuery{Scope: registry.Platform(), Limit: registry.PageMax})
	if err != nil {
		b.t.Fatal(err)
	}
	return page.Entries
}

// A ring is a server's cache of the data keys that encrypt results. The registry stores them
// wrapped (encrypted) by a key-encryption key (KEK).
//
// The declared consumer "own" gets its own key. The undeclared "x" and "y" share their tenant's.
// The audit log records each key's creation, but not the wrapped key.
func TestDataKeysAreCreatedOnFirstUse(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	for i, consumer := range []string{"own", "x", "y", "own"} {
		b.claimAndComplete(b.Store, key(1, consumer, fmt.Sprint(i)), successWithBody(consumer))
	}
	shared, own := b.storedKeys(1)
	if len(shared) != 1 || len(own) != 1 || shared[0].KEK != "kms-1" || own[0].Created != claim.FromTime(b.clock.Now()) {
		t.Fatalf("tenant keys %+v, consumer keys %+v; want one new key each", shared, own)
	}
	if shared, own := b.storedKeys(2); len(shared)+len(own) != 0 {
		t.Errorf("the unused tenant has keys %+v and %+v, want none", shared, own)
	}
	entries := b.auditLog()
	if len(entries) != 3 || entries[0].Action != "data_key.create" || entries[0].Target != "tenant 1" || entries[1].Target != "consumer own of tenant 1" {
		t.Fatalf("audit log = %+v, want the setup and one key creation each for the tenant and the consumer", entries)
	}
	for _, e := range entries {
		for _, k := range append(shared, own...) {
			for _, form := range [][]byte{k.Wrapped, []byte(base64.StdEncoding.EncodeToString(k.Wrapped)), []byte(hex.EncodeToString(k.Wrapped))} {
				if bytes.Contains(e.Before, form) || bytes.Contains(e.After, form) {
					t.Errorf("a wrapped key is in the audit log: %s", e.After)
				}
			}
		}
	}
	// Adding a key must preserve the rest of the consumer's row, such as the fixture's note.
	if c, err := b.reg.Load(t.Context(), 0); err != nil || c.Consumers[0].Note != "keep" {
		t.Errorf("consumers = %v, %+v; want the note to be preserved", err, c.Consumers)
	}
}

func TestConcurrentServersCreateOneDataKey(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	const servers = 8
	var wg sync.WaitGroup
	var ids [servers][2]uint32
	rings := make([]*Ring, servers)
	for i := range servers {
		rings[i] = b.newRing(b.kms)
	}
	for i := range servers {
		for j := range ids[i] {
			wg.Go(func() {
				k, err := rings[i].DataKey(t.Context(), 1, "own")
				if err != nil {
					t.Error(err)
				}
				ids[i][j] = k.ID
			})
		}
	}
	wg.Wait()
	_, own := b.storedKeys(1)
	for _, id := range ids {
		if len(own) != 1 || id != [2]uint32{own[0].ID, own[0].ID} {
			t.Fatalf("key IDs in use = %v, stored %+v; want the same single key", ids, own)
		}
	}
	// A server can read another server's result without waiting for a reload.
	c := successWithBody("a result")
	b.claimAndComplete(b.storeWithKeys(rings[0]), key(1, "x", "e"), c)
	late := b.newRing(b.kms)
	b.ring.Update(registry.Changes{Full: true}) // empties the cache
	b.wantResult(b.Store, key(1, "x", "e"), c)
	b.wantResult(b.storeWithKeys(late), key(1, "x", "e"), c)
}

// Four workers write and read back results while another server creates new data keys (Rotate) and
// moves all data keys between two KEKs (Rewrap).
func TestRotateAndRewrapDoNotDisturbAnotherServer(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	second := newFakeKMS("kms-2")
	admin := b.newRing(b.kms, second)
	b.ring = b.newRing(b.kms, second)
	b.Store = b.storeWithKeys(b.ring)
	var wg sync.WaitGroup
	stop := make(chan struct{})
	for w := range 4 {
		wg.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				default:
				}
				k, c := key(1, "own", fmt.Sprint(w, "-", i)), successWithBody(fmt.Sprint("result ", w, i))
				r := request(k, 1)
				r.Record = c
				found, err := b.InsertOrGet(t.Context(), []claim.Request{r})
				if err != nil || found[0].Err != nil {
					t.Errorf("InsertOrGet = %v, %+v; want no error", err, found)
					return
				}
				got, err := b.Get(t.Context(), []claim.Key{k})
				if err != nil || got[0].Err != nil || !bytes.Equal(got[0].Record.Completion.Body, c.Body) {
					t.Errorf("Get = %v, %+v; want the stored body", err, got)
					return
				}
			}
		})
	}
	var ids []uint32
	for i := range 6 {
		id, err := admin.Rotate(t.Context(), 1, "own", auditReason())
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, id)
		if _, err := admin.Rewrap(t.Context(), []string{"kms-2", "kms-1"}[i%2], auditReason()); err != nil {
			t.Fatal(err)
		}
		if i%2 == 0 {
			b.reloadRing(b.ring)
		}
	}
	close(stop)
	wg.Wait()
	b.reloadRing(b.ring)
	if k, err := b.ring.DataKey(t.Context(), 1, "own"); err != nil || k.ID != ids[5] {
		t.Errorf("DataKey = %v, %v, want the newest key %d", err, k, ids[5])
	}
}

// A retry with the same change ID creates no second key. An empty consumer name means the tenant's key.
func TestRotateIsIdempotentAndLimited(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	audit := auditReason()
	audit.Change = registry.ID{9}
	first, err := b.ring.Rotate(t.Context(), 1, "", audit)
	if err != nil {
		t.Fatal(err)
	}
	again, err := b.newRing(b.kms).Rotate(t.Context(), 1, "", audit)
	if shared, _ := b.storedKeys(1); err != nil || again != first || len(shared) != 1 {
		t.Errorf("%v, key IDs %d and %d, stored %+v; want one key for one change ID", err, first, again, shared)
	}
	if _, err := b.ring.Rotate(t.Context(), 1, "undeclared", auditReason()); !errors.Is(err, ErrNoRow) {
		t.Errorf("undeclared consumer: err = %v, want ErrNoRow", err)
	}
	for range KeysMax - 1 {
		if _, err := b.ring.Rotate(t.Context(), 1, "", auditReason()); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := b.ring.Rotate(t.Context(), 1, "", auditReason()); !errors.Is(err, ErrKeysFull) {
		t.Errorf("one key over the limit: err = %v, want ErrKeysFull", err)
	}
}

func TestRewrapMovesEveryDataKeyToTheNewKEK(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	c := successWithBody("a result")
	for _, consumer := range []string{"own", "x"} {
		b.claimAndComplete(b.Store, key(1, consumer, "e"), c)
	}
	if _, err := b.ring.Rotate(t.Context(), 1, "own", auditReason()); err != nil {
		t.Fatal(err)
	}
	second := newFakeKMS("kms-2")
	admin := b.newRing(second, b.kms)
	b.kms.setFailure(errKMS, false) // fails at once, without hanging
	if done, err := admin.Rewrap(t.Context(), "kms-2", auditReason()); err == nil || done.Keys != 0 {
		t.Fatalf("Rewrap while the old KEK fails = %v, %+v; want an error and no keys", err, done)
	}
	b.kms.setFailure(nil, false)
	b.clock.Advance(time.Minute)
	// The consumer's row has 2 keys after the rotation, and the tenant's row has 1.
	if done, err := admin.Rewrap(t.Context(), "kms-2", auditReason()); err != nil || done != (Rewrapped{Rows: 2, Keys: 3}) {
		t.Fatalf("Rewrap = %v, %+v; want 3 keys in 2 rows", err, done)
	}
	if done, err := admin.Rewrap(t.Context(), "kms-2", auditReason()); err != nil || done != (Rewrapped{}) {
		t.Fatalf("second Rewrap = %v, %+v; want nothing to do", err, done)
	}
	if _, err := admin.Rewrap(t.Context(), "kms-3", auditReason()); !errors.Is(err, registry.ErrInvalid) {
		t.Fatalf("Rewrap to an unknown KEK = %v, want ErrInvalid", err)
	}
	alone := b.storeWithKeys(b.newRing(second)) // a server without the old KEK
	b.wantResult(alone, key(1, "own", "e"), c)
	b.wantResult(alone, key(1, "x", "e"), c)
	b.wantUnreadable(b.storeWithKeys(b.newRing(b.kms)), key(1, "own", "e"))
}

func TestWrappedKeyUnwrapsOnlyForItsOwnerAndID(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	b.claimAndComplete(b.Store, key(1, "own", "e"), successWithBody("a result"))
	_, own := b.storedKeys(1)
	here := owner{1, "own"}
	if _, err := b.kms.Unwrap(t.Context(), own[0].Wrapped, here.wrapAAD(own[0].ID)); err != nil {
		t.Fatal(err)
	}
	for _, elsewhere := range [][]byte{
		owner{2, "own"}.wrapAAD(own[0].ID), owner{1, "x"}.wrapAAD(own[0].ID), owner{tenant: 1}.wrapAAD(own[0].ID), here.wrapAAD(own[0].ID + 1),
	} {
		if _, err := b.kms.Unwrap(t.Context(), own[0].Wrapped, elsewhere); err == nil {
			t.Errorf("the key unwraps with the wrong associated data %q", elsewhere)
		}
	}
	if _, err := b.ring.secret(t.Context(), owner{1, "x"}, own[0]); !errors.Is(err, storage.ErrUnavailable) {
		t.Errorf("key copied to another consumer: err = %v, want ErrUnavailable", err)
	}
}

// Events stay completed during the failure, and the ring backs off for RetryAfter.
func TestKMSFailureMakesResultsUnreadableUntilItRecovers(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	c := successWithBody("a result")
	b.claimAndComplete(b.Store, key(1, "own", "done"), c)
	cold := b.storeWithKeys(b.newRing(b.kms)) // has nothing unwrapped
	b.kms.setFailure(errKMS, false)
	b.wantUnreadable(cold, key(1, "own", "done"))
	before := b.kms.calls.Load()
	b.wantUnreadable(cold, key(1, "own", "done"))
	if got := b.kms.calls.Load(); got != before {
		t.Errorf("%d more KMS calls during the backoff, want none", got-before)
	}
	b.wantResult(b.Store, key(1, "own", "done"), c)                                              // this server still has the unwrapped key
	b.onlyRecord(cold.InsertOrGet(t.Context(), []claim.Request{request(key(1, "x", "new"), 1)})) // grants need no key
	b.kms.setFailure(nil, false)
	b.clock.Advance(b.ring.cfg.RetryAfter)
	b.wantResult(cold, key(1, "own", "done"), c)
}

// The four events have four data keys under one KEK. The fixture's call timeout is one second.
func TestHungKMSCostsOneTimeoutPerKEK(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t)
		c := successWithBody("a result")
		keys := []claim.Key{key(1, "own", "e"), key(1, "x", "e"), key(2, "own", "e"), key(2, "x", "e")}
		for _, k := range keys {
			b.claimAndComplete(b.Store, k, c)
		}
		cold := b.storeWithKeys(b.newRing(b.kms))
		b.kms.setFailure(nil, true) // the KMS hangs
		start := time.Now()
		found, err := cold.Get(t.Context(), keys)
		if took := time.Since(start); err != nil || took != time.Second {
			t.Errorf("Get = %v after %v, want no error after one timeout", err, took)
		}
		for i, f := range found {
			if f.Err != nil || f.Record.Completion.Omitted != claim.Unreadable {
				t.Errorf("item %d = %v, %+v; want an unreadable result", i, f.Err, f.Record.Completion)
			}
		}
		start = time.Now()
		fresh := request(key(2, "y", "e"), 1)
		fresh.Record = c
		f, err := cold.InsertOrGet(t.Context(), []claim.Request{fresh})
		if took := time.Since(start); err != nil || f[0].Err != nil || f[0].Record.Completion.Omitted != claim.Unreadable || took != 0 {
			t.Errorf("write during the backoff = %v, %+v after %v; want an unreadable result at once", err, f, took)
		}
		b.clock.Advance(time.Minute) // ends the backoff
		start = time.Now()
		b.kms.calls.Store(0)
		var wg sync.WaitGroup
		for range 10 {
			wg.Go(func() {
				if f, err := cold.Get(t.Context(), keys[:1]); err != nil || f[0].Record.Completion.Omitted != claim.Unreadable {
					t.Errorf("Get = %v, %+v; want an unreadable result", err, f)
				}
			})
		}
		wg.Wait()
		if took := time.Since(start); took != time.Second || b.kms.calls.Load() != 1 {
			t.Errorf("concurrent reads made %d KMS calls in %v, want 1 in 1s", b.kms.calls.Load(), took)
		}
		b.clock.Advance(time.Minute)
		b.kms.setFailure(nil, false)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if f, err := cold.Get(ctx, keys); err != nil || f[3].Err != nil {
			t.Errorf("Get after recovery = %v, %+v; want no error", err, f)
		}
	})
}

func TestHungKMSCostsOneTimeoutForSeveralNewKeys(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t)
		b.kms.setFailure(nil, true) // the KMS hangs
		// Each request claims and completes an event in one call, and needs a different new data key.
		oneShots := make([]claim.Request, 0, 4)
		for tenant := range claim.TenantID(2) {
			for _, consumer := range []string{"own", "x"} {
				r := request(key(tenant+1, consumer, "e"), 1)
				r.Record = successWithBody("a result")
				oneShots = append(oneShots, r)
			}
		}
		start := time.Now()
		found, err := b.InsertOrGet(t.Context(), oneShots)
		if took := time.Since(start); err != nil || took != time.Second || b.kms.calls.Load() != 1 {
			t.Errorf("%v, %d KMS calls in %v; want 1 call in 1s", err, b.kms.calls.Load(), took)
		}
		for i, f := range found {
			if raw := b.get(b.rawStore, oneShots[i].Key).Record; f.Err != nil || raw.State != claim.Completed || len(raw.Completion.Body) != 0 {
				t.Errorf("item %d = %+v, stored %+v; want completed without a body", i, f, raw)
			}
			oneShots[i].Key.EventID = "later"
		}
		b.kms.setFailure(nil, false)
		b.clock.Advance(time.Minute)
		if found, err = b.InsertOrGet(t.Context(), oneShots); err != nil || len(found[0].Record.Completion.Body) == 0 || len(found[3].Record.Completion.Body) == 0 {
			t.Errorf("after recovery: %v, %+v; want stored bodies", err, found)
		}
	})
}

// During the outage the result is reported as unreadable, not as shredded (destroyed with its key).
func TestRegistryOutageIsNotMistakenForShredding(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	c := successWithBody("a result")
	b.claimAndComplete(b.Store, key(1, "own", "e"), c)
	broken := &failingRegistry{Registry: b.reg}
	ring, err := NewRing(RingConfig{Registry: broken, KEKs: []KEK{b.kms}, Clock: b.clock.Now})
	if err != nil {
		t.Fatal(err)
	}
	broken.loadErr = storage.ErrUnavailable
	b.wantUnreadable(b.storeWithKeys(ring), key(1, "own", "e"))
	broken.loadErr = nil
	b.clock.Advance(time.Minute)
	b.wantResult(b.storeWithKeys(ring), key(1, "own", "e"), c)
	// An Apply whose response is lost is sent again, and creates only one key.
	broken.responsesToLose = 2
	if _, err := ring.DataKey(t.Context(), 1, "x"); err != nil {
		t.Fatal(err)
	}
	if shared, _ := b.storedKeys(1); len(shared) != 1 {
		t.Errorf("tenant keys = %+v, want one", shared)
	}
}

// failingRegistry fails Loads, or loses the responses to Apply.
type failingRegistry struct {
	registry.Registry
	loadErr         error
	responsesToLose int
}

func (f *failingRegistry) Load(ctx context.Context, since registry.Revision) (registry.Changes, error) {
	if f.loadErr != nil {
		return registry.Changes{}, f.loadErr
	}
	return f.Registry.Load(ctx, since)
}

func (f *failingRegistry) Apply(ctx context.Context, c registry.Change) (registry.Applied, error) {
	a, err := f.Registry.Apply(ctx, c)
	if f.responsesToLose > 0 {
		f.responsesToLose--
		return registry.Applied{}, storage.ErrUnknown
	}
	return a, err
}

func TestKeysAndResultsAreNeverPrintedOrLogged(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	b.claimAndComplete(b.Store, key(1, "own", "e"), successWithBody("canary result"))
	b.kms.setFailure(errKMS, false)
	b.get(b.storeWithKeys(b.newRing(b.kms)), key(1, "own", "e"))
	dk, err := b.ring.DataKey(t.Context(), 1, "own")
	if err != nil {
		t.Fatal(err)
	}
	printed := b.log.String() + fmt.Sprintf("%v %+v %#v %s %v %#v", dk, dk, dk, dk, b.kms.LocalKEK, b.kms.LocalKEK)
	for _, secret := range []string{string(dk.secret[:]), hex.EncodeToString(dk.secret[:]), fmt.Sprint(dk.secret), fmt.Sprintf("%#v", dk.secret), "canary"} {
		if strings.Contains(printed, secret) {
			t.Errorf("%q is printed:\n%s", secret, printed)
		}
	}
	if !strings.Contains(b.log.String(), "cannot unwrap") {
		t.Errorf("the failure is not in the log: %s", b.log)
	}
}

func TestParseKEKAcceptsHexAndBase64AndRejectsBadKeys(t *testing.T) {
	t.Parallel()
	raw := []byte("0123456789abcdef0123456789ABCDE\xff")
	for name, text := range map[string]string{
		"hex": hex.EncodeToString(raw), "base64": base64.StdEncoding.EncodeToString(raw), "a line": hex.EncodeToString(raw) + "\n",
		"without padding": base64.RawStdEncoding.EncodeToString(raw), "for URLs": " " + base64.RawURLEncoding.EncodeToString(raw),
		"in capitals": strings.ToUpper(hex.EncodeToString(raw)),
	} {
		k, err := ParseKEK("k", []byte(text))
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		want, err := NewLocalKEK("k", raw)
		if err != nil {
			t.Fatal(err)
		}
		wrapped, err := want.Wrap(t.Context(), []byte("x"), []byte("y"))
		if err != nil {
			t.Fatal(err)
		}
		if plain, err := k.Unwrap(t.Context(), wrapped, []byte("y")); err != nil || string(plain) != "x" {
			t.Errorf("%s: parsed to a different key: %v", name, err)
		}
	}
	for _, text := range []string{
		"", "secret", string(raw), hex.EncodeToString(raw[1:]), hex.EncodeToString(append(raw, 1)), strings.Repeat("0", 64), strings.Repeat("zq", 32),
		base64.StdEncoding.EncodeToString(raw[1:]),
	} {
		if _, err := ParseKEK("k", []byte(text)); !errors.Is(err, ErrKEK) || text != "" && strings.Contains(err.Error(), text) {
			t.Errorf("ParseKEK(%q) = %v, want ErrKEK without the input in its text", text, err)
		}
	}
}
