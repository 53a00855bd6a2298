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

// bootstrap makes a key and returns it.
func (f *folder) bootstrap(args ...string) clitest.BootstrapKey {
	f.t.Helper()
	got := f.warifu(append([]string{"keys", "bootstrap", "-o", "json"}, args...)...)
	got.Want(f.t, exit.OK, "", "")
	got.WantNoPassword(f.t)
	var made clitest.BootstrapKey
	if err := json.Unmarshal([]byte(got.Stdout), &made); err != nil {
		f.t.Fatalf("%v: %+v", err, got)
	}
	if strings.Contains(got.Stderr, made.Key) {
		f.t.Errorf("the key is said twice: %q", got.Stderr)
	}
	return made
}

// TestBootstrapEmbedded: one key, unless forced; and not under a server.
func TestBootstrapEmbedded(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	made := f.bootstrap("--data", f.path("data"), "--reason", "the beginning")
	if strings.Join(made.Scopes, " ") != "admin:platform admin:tenant" || !strings.HasPrefix(made.Key, "wf_live_") {
		t.Errorf("%+v", made)
	}
	f.warifu("keys", "bootstrap", "--data", f.path("data")).Want(t, exit.Conflict, "", made.ID)
	forced := f.bootstrap("--store", "pebble:"+f.path("data"), "--force", "--scope", "read", "--scope", "resolve", "--env", "test")
	if strings.Join(forced.Scopes, " ") != "admin:platform admin:tenant read resolve" || !strings.HasPrefix(forced.Key, "wf_test_") {
		t.Errorf("%+v", forced)
	}
	server := f.dev("--data", f.path("data"))
	got := f.warifu("keys", "bootstrap", "--data", f.path("data"), "--force")
	got.Want(t, exit.Precondition, "", "stop the server")
	server.kill()
	store := f.openEmbedded("data")
	defer store.Close() //nolint:errcheck // it was only read
	all, err := store.Registry().Load(t.Context(), 0)
	if err != nil {
		t.Fatal(err)
	}
	platform := 0
	for i := range all.Keys {
		if all.Keys[i].Tenant == 0 && slices.Contains(all.Keys[i].Scopes, "admin:platform") && strings.Contains(all.Keys[i].Note, "bootstrap") {
			platform++
		}
	}
	if platform != 2 {
		t.Errorf("%d keys of bootstraps, want 2", platform)
	}
}

// TestBootstrapOnDatabase: also beside servers.
func TestBootstrapOnDatabase(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	f := newFolder(t)
	f.warifu("keys", "bootstrap", "--store", clitest.Database(t)).Want(t, exit.Schema, "", "migrate up")
	url := f.migratedDatabase()
	made := f.bootstrap("--store", url)
	f.warifu("keys", "bootstrap", "--store", url).Want(t, exit.Conflict, "", made.ID)
	store, err := sqlstore.Open(t.Context(), sqlstore.Config{URL: url, Conns: 1, SweepConns: 1, CallTimeout: clitest.Timeout, ConnectTimeout: clitest.Timeout})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close() //nolint:errcheck // it was only read
	clitest.WantBootstrapped(t, store.Registry(), 1, made, "first platform admin key")
}

func TestBootstrapRefuses(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	for says, args := range map[string][]string{
		"read or resolve":     {"--scope", "claim"},
		"1-16":                {"--env", "Live"},
		"--reason":            {"--reason", ""},
		"table, json or yaml": {"-o", "xml"},
		"pebble:DIR":          {"--store", "tape"},
		"set only one":        {"--store", "pebble:a", "--data", "b"},
	} {
		f.warifu(append([]string{"keys", "bootstrap"}, args...)...).Want(t, exit.Usage, "", says)
	}
}

func (f *folder) openEmbedded(name string) *pebble.Store {
	f.t.Helper()
	return clitest.OpenEmbedded(f.t, f.path(name))
}
