package e2e

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/storage/pebble"
	"github.com/warifu/warifu/storage/sqlstore"
)

// bootstrap runs `warifu keys bootstrap`, which writes a platform admin key directly to a store, and
// returns the new key.
func (f *workDir) bootstrap(args ...string) clitest.BootstrapKey {
	f.t.Helper()
	got := f.warifu(append([]string{"keys", "bootstrap", "-o", "json"}, args...)...)
	got.Want(f.t, exit.OK, "", "")
	got.WantNoPassword(f.t)
	var key clitest.BootstrapKey
	if err := json.Unmarshal([]byte(got.Stdout), &key); err != nil {
		f.t.Fatalf("keys bootstrap: JSON error %v in %+v", err, got)
	}
	if strings.Contains(got.Stderr, key.Key) {
		f.t.Errorf("stderr reveals the key: %q", got.Stderr)
	}
	return key
}

func TestBootstrapNeedsForceForASecondKeyAndAStoppedServer(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	first := f.bootstrap("--data", f.path("data"), "--reason", "the beginning")
	if strings.Join(first.Scopes, " ") != "admin:platform admin:tenant" || !strings.HasPrefix(first.Key, "wf_live_") {
		t.Errorf("key = %+v, want a live key with the two admin scopes", first)
	}
	f.warifu("keys", "bootstrap", "--data", f.path("data")).Want(t, exit.Conflict, "", first.ID)
	forced := f.bootstrap("--store", "pebble:"+f.path("data"), "--force", "--scope", "read", "--scope", "resolve", "--env", "test")
	if strings.Join(forced.Scopes, " ") != "admin:platform admin:tenant read resolve" || !strings.HasPrefix(forced.Key, "wf_test_") {
		t.Errorf("forced key = %+v, want a test key with the admin scopes, read and resolve", forced)
	}
	server := f.startDev("--data", f.path("data"))
	got := f.warifu("keys", "bootstrap", "--data", f.path("data"), "--force")
	got.Want(t, exit.Precondition, "", "stop the server")
	server.kill()
	store := f.openEmbedded("data")
	defer store.Close() //nolint:errcheck // it was only read
	all, err := store.Registry().Load(t.Context(), 0)
	if err != nil {
		t.Fatal(err)
	}
	bootstrapped := 0
	for i := range all.Keys {
		if all.Keys[i].Tenant == 0 && slices.Contains(all.Keys[i].Scopes, "admin:platform") && strings.Contains(all.Keys[i].Note, "bootstrap") {
			bootstrapped++
		}
	}
	if bootstrapped != 2 {
		t.Errorf("the store has %d bootstrap keys, want 2", bootstrapped)
	}
}

func TestBootstrapCreatesOneKeyInAMigratedDatabase(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	f := newWorkDir(t)
	f.warifu("keys", "bootstrap", "--store", clitest.Database(t)).Want(t, exit.Schema, "", "migrate up")
	url := f.migratedDatabase()
	key := f.bootstrap("--store", url)
	f.warifu("keys", "bootstrap", "--store", url).Want(t, exit.Conflict, "", key.ID)
	store, err := sqlstore.Open(t.Context(), sqlstore.Config{URL: url, Conns: 1, SweepConns: 1, CallTimeout: clitest.Timeout, ConnectTimeout: clitest.Timeout})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close() //nolint:errcheck // it was only read
	// The store must hold exactly 1 key, this one, audited with the default reason.
	clitest.WantBootstrapped(t, store.Registry(), 1, key, "first platform admin key")
}

func TestBootstrapRejectsInvalidFlags(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	for wantStderr, args := range map[string][]string{
		"read or resolve":     {"--scope", "claim"},
		"1-16":                {"--env", "Live"},
		"--reason":            {"--reason", ""},
		"table, json or yaml": {"-o", "xml"},
		"pebble:DIR":          {"--store", "tape"},
		"set only one":        {"--store", "pebble:a", "--data", "b"},
	} {
		f.warifu(append([]string{"keys", "bootstrap"}, args...)...).Want(t, exit.Usage, "", wantStderr)
	}
}

func (f *workDir) openEmbedded(name string) *pebble.Store {
	f.t.Helper()
	return clitest.OpenEmbedded(f.t, f.path(name))
}
