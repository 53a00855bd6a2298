package registry_test

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/warifu/warifu/storage/registry"
)

// A data key encrypts stored data. It is stored wrapped, that is, encrypted by a key-encryption key
// (KEK). Shredding destroys the wrapped key and leaves a tombstone. Prepare validates a change.

func aDataKey(id uint32) registry.DataKey {
	return registry.DataKey{ID: id, Wrapped: []byte{1, 2}, KEK: "kms/1", Created: 5}
}

func TestStoredJSONOfDataKeysIsStable(t *testing.T) {
	t.Parallel()
	shredded := registry.DataKey{ID: 4294967295, KEK: "k", Created: 1, Shredded: 2}
	const want = `"data_keys":[{"id":3,"wrapped_key":"AQI=","kek":"kms/1","created_us":5},{"id":4294967295,"kek":"k","created_us":1,"shredded_us":2}]`
	for _, row := range []any{
		registry.Tenant{DataKeys: []registry.DataKey{aDataKey(3), shredded}}, registry.Consumer{DataKeys: []registry.DataKey{aDataKey(3), shredded}},
	} {
		if got, err := json.Marshal(row); err != nil || !strings.Contains(string(got), want) {
			t.Errorf("Marshal = %s, %v; want it to contain %s", got, err, want)
		}
	}
	if got, err := json.Marshal(registry.Consumer{}); err != nil || strings.Contains(string(got), "data_keys") {
		t.Errorf("consumer without keys: error %v, JSON %s; want no data_keys field", err, got)
	}
}

func TestPrepareRejectsInvalidDataKeys(t *testing.T) {
	t.Parallel()
	many := func(n int) (keys []registry.DataKey) {
		for i := range n {
			keys = append(keys, aDataKey(uint32(i+1)))
		}
		return keys
	}
	with := func(change func(*registry.DataKey)) []registry.DataKey {
		k := aDataKey(3)
		change(&k)
		return []registry.DataKey{k}
	}
	for name, c := range map[string]struct {
		keys []registry.DataKey
		ok   bool
	}{
		"at the limit":                        {many(registry.DataKeysMax), true},
		"one over it":                         {many(registry.DataKeysMax + 1), false},
		"ID 0":                                {with(func(k *registry.DataKey) { k.ID = 0 }), false},
		"an ID twice":                         {[]registry.DataKey{aDataKey(3), aDataKey(3)}, false},
		"wrapped, at the limit":               {with(func(k *registry.DataKey) { k.Wrapped = make([]byte, registry.WrappedBytesMax) }), true},
		"wrapped, one over":                   {with(func(k *registry.DataKey) { k.Wrapped = make([]byte, registry.WrappedBytesMax+1) }), false},
		"nothing wrapped":                     {with(func(k *registry.DataKey) { k.Wrapped = nil }), false},
		"no KEK":                              {with(func(k *registry.DataKey) { k.KEK = "" }), false},
		"a long KEK":                          {with(func(k *registry.DataKey) { k.KEK = strings.Repeat("k", registry.KindCharsMax+1) }), false},
		"a tombstone":                         {with(func(k *registry.DataKey) { k.Wrapped, k.Shredded = nil, 9 }), true},
		"a bare tombstone":                    {with(func(k *registry.DataKey) { k.Wrapped, k.KEK, k.Shredded = nil, "", 9 }), true},
		"shredded but still has key material": {with(func(k *registry.DataKey) { k.Shredded = 9 }), false},
		"before 1970":                         {with(func(k *registry.DataKey) { k.Created = -1 }), false},
	} {
		for _, change := range []registry.Change{
			{Tenants: []registry.Write[registry.Tenant]{registry.Put(registry.Tenant{ID: 1, Name: "n", State: registry.TenantActive, DataKeys: c.keys})}},
			{Consumers: []registry.Write[registry.Consumer]{registry.Put(registry.Consumer{Tenant: 1, Name: "c", DataKeys: c.keys})}},
		} {
			change.ID, change.Audit = registry.ID{1}, []registry.AuditEntry{{Actor: "a", Action: "b"}}
			if _, err := change.Prepare(); (err == nil) != c.ok || err != nil && !errors.Is(err, registry.ErrInvalid) {
				t.Errorf("%s: Prepare = %v, want valid: %v (otherwise ErrInvalid)", name, err, c.ok)
			}
		}
	}
}

// AuditedKeys removes the wrapped keys. Prepare rejects an audit entry that still has one.
func TestAuditNeverShowsWrappedKeys(t *testing.T) {
	t.Parallel()
	tenant := registry.Tenant{ID: 1, Name: "n", State: registry.TenantActive, DataKeys: []registry.DataKey{aDataKey(3)}}
	consumer := registry.Consumer{Tenant: 1, Name: "c", Note: `"wrapped_key":"x"`, DataKeys: []registry.DataKey{aDataKey(3)}}
	for _, c := range []struct {
		row any
		ok  bool
	}{{tenant, false}, {consumer, false}, {registry.Consumer{Note: consumer.Note}, true}, {registry.AuditedKeys(tenant.DataKeys), true}} {
		doc, err := json.MarshalIndent(c.row, "", " ")
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range []registry.AuditEntry{{Before: doc}, {After: doc}} {
			e.Actor, e.Action = "a", "b"
			change := registry.Change{ID: registry.ID{1}, Audit: []registry.AuditEntry{e}}
			if _, err := change.Prepare(); (err == nil) != c.ok {
				t.Errorf("audit entry with %s: Prepare = %v, want valid: %v", doc, err, c.ok)
			}
		}
	}
	if string(tenant.DataKeys[0].Wrapped) != "\x01\x02" || string(consumer.DataKeys[0].Wrapped) != "\x01\x02" {
		t.Error("AuditedKeys has changed the row itself")
	}
}

func TestUpdateCannotDropLiveOrReviveShreddedDataKeys(t *testing.T) {
	t.Parallel()
	live, shredded, rewrapped := aDataKey(3), aDataKey(3), aDataKey(3)
	shredded.Wrapped, shredded.Shredded = nil, 9
	rewrapped.Wrapped, rewrapped.KEK = []byte{7}, "other"
	stored := func(keys ...registry.DataKey) *registry.Stored {
		doc, err := json.Marshal(registry.Consumer{Tenant: 1, Name: "c", DataKeys: keys})
		if err != nil {
			t.Fatal(err)
		}
		return &registry.Stored{Ref: registry.ConsumerRef(1, "c"), Doc: doc}
	}
	tombstone := &registry.Stored{Ref: registry.ConsumerRef(1, "c"), Head: registry.Head{Deleted: true}}
	for name, c := range map[string]struct {
		old, next *registry.Stored
		ok        bool
	}{
		"new row":                          {nil, stored(live), true},
		"row created again after deletion": {tombstone, stored(), true},
		"key added":                        {stored(live), stored(live, aDataKey(4)), true},
		"one live key dropped":             {stored(live, aDataKey(4)), stored(aDataKey(4)), false},
		"all live keys dropped":            {stored(live), stored(), false},
		"key shredded":                     {stored(live), stored(shredded), true},
		"key dropped after shredding":      {stored(shredded), stored(), true},
		"shredded key revived":             {stored(shredded), stored(live), false},
		"key rewrapped":                    {stored(live), stored(rewrapped), true},
		"row deleted":                      {stored(live), tombstone, true},
		"corrupt old document":             {&registry.Stored{Ref: registry.ConsumerRef(1, "c"), Doc: []byte("{")}, stored(), false},
	} {
		if err := registry.KeepsDataKeys(c.old, c.next); (err == nil) != c.ok {
			t.Errorf("%s: KeepsDataKeys = %v, want allowed: %v", name, err, c.ok)
		}
	}
	key := registry.Stored{Ref: registry.Ref{Kind: registry.KindKey, Name: "k"}, Doc: []byte(`{"data_keys":[{"id":1}]}`)}
	if err := registry.KeepsDataKeys(&key, &registry.Stored{Ref: key.Ref, Doc: []byte(`{}`)}); err != nil {
		t.Errorf("API key row: KeepsDataKeys = %v, want nil", err)
	}
}
