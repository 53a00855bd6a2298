package e2e

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/storage/registry"
)

// rewrap runs the command that re-encrypts each tenant's data key, which encrypts its stored results,
// under a new key-encryption key.
func (f *workDir) rewrap(args ...string) clitest.Outcome {
	f.t.Helper()
	return f.warifu(append([]string{"data-keys", "rewrap"}, args...)...)
}

// kekFlag returns the flag for key-encryption keys (KEKs) in f.dir. The first wraps new data keys.
func (f *workDir) kekFlag(ids ...string) []string {
	var all []string
	for _, id := range ids {
		all = append(all, id+"="+f.path(id+".key"))
	}
	return []string{"--seal-key-files", strings.Join(all, ",")}
}

// wantRewrapped rewraps from the KEK "old" to "new", and checks the number of data keys changed.
func (f *workDir) wantRewrapped(storeFlags []string, keys int) {
	f.t.Helper()
	args := append(f.kekFlag("new", "old"), "--reason", "the old one was seen", "-o", "json")
	got := f.rewrap(append(args, storeFlags...)...)
	got.Want(f.t, exit.OK, "", "")
	got.WantNoPassword(f.t)
	var done struct {
		KEK, Store string
		Rows, Keys int
	}
	if err := json.Unmarshal([]byte(got.Stdout), &done); err != nil {
		f.t.Fatal(err)
	}
	if done.KEK != "new" || done.Keys != keys || done.Rows != keys || done.Store == "" {
		f.t.Errorf("rewrap = %+v, want %d keys under the KEK new", done, keys)
	}
}

// completeOne claims an event and completes it with the result that wantReplay expects.
func (p *process) completeOne() {
	p.t.Helper()
	granted := p.call("Claim", claimRequest("inventory", "e", 1))
	done := claimRequest("inventory", "e", 1)
	done["fence"], done["completion"] = granted.Grant.Fence, map[string]any{"outcome": "OUTCOME_SUCCEEDED", "result": "cmVzZXJ2ZWQgMw=="}
	if got := p.call("Complete", done); got.Status != "STATUS_OK" {
		p.t.Fatalf("completion = %+v, want STATUS_OK", got)
	}
}

// wantReplay checks that attempt n is a duplicate with the result of completeOne.
func (p *process) wantReplay(n int) {
	p.t.Helper()
	if got := p.call("Claim", claimRequest("inventory", "e", n)); got.Decision != "DECISION_DUPLICATE" || string(got.Result.Result) != "reserved 3" {
		p.t.Errorf("claim = %+v, want a duplicate with the stored result", got)
	}
}

func newWorkDirWithKEKs(t *testing.T) *workDir {
	t.Helper()
	f := newWorkDir(t)
	for seed, id := range []string{"old", "new"} {
		f.write(id+".key", kekText(byte(seed+1)))
	}
	return f
}

func TestRewrapLetsAnEmbeddedStoreDropItsOldKEK(t *testing.T) {
	t.Parallel()
	f := newWorkDirWithKEKs(t)
	storeFlags := []string{"--data", f.path("warifu-data")}
	p := f.startDev(f.kekFlag("old")...)
	p.completeOne()
	busy := f.rewrap(append(f.kekFlag("new", "old"), append(storeFlags, "--reason", "r")...)...)
	busy.Want(t, exit.Precondition, "", "stop the server")
	p.kill()
	// Without the old KEK nothing is rewrapped, and the error names it.
	f.rewrap(append(f.kekFlag("new"), append(storeFlags, "--reason", "r")...)...).Want(t, exit.Usage, "data keys              0", `add key "old" to seal_key_files`)
	f.wantRewrapped(storeFlags, 1)
	f.wantRewrapped(storeFlags, 0) // nothing is left to change
	f.startDev(f.kekFlag("new")...).wantReplay(2)
}

func TestRewrapUpdatesTheDataKeyAndAuditsTheReason(t *testing.T) {
	t.Parallel()
	f := newWorkDirWithKEKs(t)
	p := f.startDev(f.kekFlag("old")...)
	p.completeOne()
	p.kill()
	f.wantRewrapped([]string{"--store", "pebble:" + f.path("warifu-data")}, 1)
	store := f.openEmbedded("warifu-data")
	defer store.Close() //nolint:errcheck // it was only read
	all, err := store.Registry().Load(t.Context(), 0)
	if err != nil {
		t.Fatal(err)
	}
	dev := all.Tenants[0]
	if len(dev.DataKeys) != 1 || dev.DataKeys[0].KEK != "new" {
		t.Errorf("data keys = %+v, want one under the KEK new", dev.DataKeys)
	}
	log, err := store.Registry().Audit(t.Context(), registry.AuditQuery{Scope: registry.Of(dev.ID), Limit: 1})
	if err != nil || len(log.Entries) != 1 {
		t.Fatalf("audit log = %+v, error %v; want one entry", log, err)
	}
	if e := log.Entries[0]; e.Actor != "data-keys rewrap" || e.Action != "data_key.rewrap" || e.Reason != "the old one was seen" {
		t.Errorf("audit entry = %+v, want data_key.rewrap by the command, with its reason", e)
	}
}

func TestRewrapOnADatabaseWorksWhileAServerRuns(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	f := newWorkDirWithKEKs(t)
	url := f.migratedDatabase()
	storeFlags := []string{"--store", url}
	both := f.startDev(append(f.kekFlag("old", "new"), append(storeFlags, "--store-conns", "4")...)...)
	both.completeOne()
	f.wantRewrapped(storeFlags, 1)
	both.wantReplay(2)
	both.kill()
	f.wantRewrapped(storeFlags, 0)
	f.startDev(append(f.kekFlag("new"), append(storeFlags, "--store-conns", "4")...)...).wantReplay(3)
}

func TestRewrapRejectsInvalidFlagsAndMissingStores(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	f := newWorkDirWithKEKs(t)
	keys, storeFlags := f.kekFlag("new", "old"), []string{"--data", f.path("none")}
	for wantStderr, c := range map[string]struct {
		code int
		args []string
	}{
		"--reason":                {exit.Usage, keys},
		"1-1024 bytes":            {exit.Usage, append([]string{"--reason", strings.Repeat("x", 1025)}, keys...)},
		"seal_key_files is empty": {exit.Usage, []string{"--reason", "r"}},
		"two keys have the ID":    {exit.Usage, append([]string{"--reason", "r"}, f.kekFlag("new", "new")...)},
		"table, json or yaml":     {exit.Usage, append([]string{"--reason", "r", "-o", "xml"}, keys...)},
		"there is no store in":    {exit.Precondition, append([]string{"--reason", "r"}, keys...)},
	} {
		f.rewrap(append(c.args, storeFlags...)...).Want(t, c.code, "", wantStderr)
	}
	if _, err := os.Stat(f.path("none")); err == nil {
		t.Error("the command created a store, want none")
	}
	f.rewrap(append(keys, "--reason", "r", "--store", clitest.Database(t))...).Want(t, exit.Schema, "", "migrate up")
}
