package clitest

import (
	"crypto/sha256"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/pebble"
	"github.com/warifu/warifu/storage/registry"
)

// BootstrapKey is the JSON output of `warifu keys bootstrap`.
type BootstrapKey struct {
	Key, ID string
	Scopes  []string
}

// WantBootstrapped checks that the registry has n platform admin keys, each with an audit entry,
// and that the given key is the newest.
func WantBootstrapped(t *testing.T, reg registry.Registry, n int, created BootstrapKey, reason string) {
	t.Helper()
	all, err := reg.Load(t.Context(), 0)
	if err != nil {
		t.Fatal(err)
	}
	log, err := reg.Audit(t.Context(), registry.AuditQuery{Scope: registry.Platform(), Limit: 10})
	if err != nil {
		t.Fatal(err)
	}
	if len(all.Keys) != n || len(log.Entries) != n {
		t.Fatalf("%d keys and %d audit entries, want %d of each", len(all.Keys), len(log.Entries), n)
	}
	id, secret, ok := tenant.ParseKey(created.Key)
	at := slices.IndexFunc(all.Keys, func(k registry.Key) bool { return k.ID == id })
	if !ok || at < 0 || id != created.ID {
		t.Fatalf("the registry has no key for %+v", created)
	}
	k := all.Keys[at]
	if k.Tenant != 0 || k.Secret != registry.Hash(sha256.Sum256([]byte(secret))) || !slices.Equal(k.Scopes, created.Scopes) {
		t.Errorf("stored key = %+v, want a platform key with the printed key's hash and scopes", k)
	}
	e := log.Entries[0] // the newest
	if e.Actor != "bootstrap" || e.Action != "key.create" || e.Target != id || e.Reason != reason || e.Tenant != 0 {
		t.Errorf("audit entry = %+v, want key.create by bootstrap for this key, with the given reason", e)
	}
	if strings.Contains(string(e.After), secret) || !strings.Contains(string(e.After), "admin:platform") {
		t.Errorf("audited state = %s, want the scopes and not the secret", e.After)
	}
}

// OpenEmbedded opens the embedded store in dir. The caller closes it.
func OpenEmbedded(t *testing.T, dir string) *pebble.Store {
	t.Helper()
	started := time.Now()
	store, err := pebble.Open(pebble.Config{
		Dir: dir, Clock: time.Now, Monotonic: func() time.Duration { return time.Since(started) }, Fatal: func(cause string) { t.Error(cause) },
	})
	if err != nil {
		t.Fatal(err)
	}
	return store
}
