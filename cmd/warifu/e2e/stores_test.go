package e2e

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/internal/poll"
)

// few keeps the connections of a test's servers few.
func few(args ...string) []string {
	return append(args, "--store-conns", "4", "--store-sweep-conns", "1", "--drain-delay", "0s")
}

func TestServeRefusesAnOldSchema(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	f := newFolder(t)
	key := f.configure()
	url := clitest.Database(t)
	got := f.spawn(f.serveArgs(few("--store", url)...)...)
	got.Want(t, exit.Schema, "", "for this store, run: ")
	got.Want(t, exit.Schema, "", "warifu migrate up --store 'postgres://warifu:xxxxx@")
	got.WantNoPassword(t)
	f.warifu("dev", "--listen", "127.0.0.1:0", "--store", url).Want(t, exit.Schema, "", "migrate up --store")
	if n := clitest.QueryInt(t, url, "SELECT count(*) FROM pg_tables WHERE schemaname = 'public'"); n != 0 {
		t.Fatalf("a server made %d tables", n)
	}
	f.warifu("migrate", "up", "--store", url).Want(t, 0, "no migrations are pending", "")
	p := f.serveAgain(key, few("--store", url)...)
	if got := p.call("Claim", claimOf("inventory", "e", 1)); got.Decision != "DECISION_GRANTED" {
		t.Errorf("%+v", got)
	}
	if said := p.Stderr(); !strings.Contains(said, `"store":"postgres://warifu:xxxxx@`) {
		t.Errorf("it does not say which store it has: %s", said)
	}
	p.MustSignal(t, syscall.SIGTERM)
	if code := p.wait(); code != 0 {
		t.Fatalf("exit code %d: %s", code, p.Stderr())
	}
	clitest.Outcome{Stdout: p.Stdout(), Stderr: p.Stderr(), Code: 0}.WantNoPassword(t)
	if _, err := os.Stat(f.path("warifu-data")); err == nil {
		t.Error("it made a folder for an embedded store")
	}
}

// TestServeReplicas: what one server is told, the other answers. Each has a
// filter of its own.
func TestServeReplicas(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	for _, filter := range []string{config.FilterOn, config.FilterOff} {
		t.Run(filter, func(t *testing.T) {
			t.Parallel()
			f := newFolder(t)
			key := f.configure()
			f.write("store.url", f.migratedDatabase()+"\n")
			f.write("tokens.key", "a key of all replicas\n")
			f.setenv("WARIFU_STORE_FILE=store.url", "WARIFU_FILTER="+filter, "WARIFU_PAGE_TOKEN_KEY_FILE=tokens.key")
			a, b := f.serveAgain(key, few()...), f.serveAgain(key, few()...)
			ready := "\nwarifu_filter_ready 1\n"
			if filter == config.FilterOn { // guesses with knowledge, not only "maybe"
				poll.Eventually(t, "its filter is built", func() bool { return strings.Contains(a.metrics("/metrics"), ready) })
				poll.Eventually(t, "its filter is built", func() bool { return strings.Contains(b.metrics("/metrics"), ready) })
			} else if strings.Contains(a.metrics("/metrics"), ready) {
				t.Error("there is a filter")
			}
			answerAlike(t, a, b)
			a.kill()
			last := claimOf("inventory", "e", 3)
			if got := b.call("Claim", last); got.Decision != "DECISION_DUPLICATE" || string(got.Result.Result) != "reserved 3" {
				t.Errorf("after kill -9 of the other: %+v", got)
			}
		})
	}
}

func answerAlike(t *testing.T, a, b *process) {
	t.Helper()
	granted := a.call("Claim", claimOf("inventory", "e", 1))
	if granted.Decision != "DECISION_GRANTED" {
		t.Fatalf("first claim: %+v", granted)
	}
	if got := b.call("Claim", claimOf("inventory", "e", 2)); got.Decision != "DECISION_IN_PROGRESS" {
		t.Errorf("another attempt on the other server: %+v", got)
	}
	if got := b.call("Claim", claimOf("inventory", "e", 1)); got.Decision != "DECISION_GRANTED" || got.Grant.Fence != granted.Grant.Fence {
		t.Errorf("the same attempt on the other server: %+v, want the grant %+v", got, granted)
	}
	done := claimOf("inventory", "e", 1)
	done["fence"], done["completion"] = granted.Grant.Fence, map[string]any{"outcome": "OUTCOME_SUCCEEDED", "result": "cmVzZXJ2ZWQgMw=="}
	if got := b.call("Complete", done); got.Status != "STATUS_OK" {
		t.Fatalf("complete on the other server: %+v", got)
	}
	for _, p := range []*process{a, b} {
		if got := p.call("Claim", claimOf("inventory", "e", 2)); got.Decision != "DECISION_DUPLICATE" || string(got.Result.Result) != "reserved 3" {
			t.Errorf("a claim after that: %+v", got)
		}
	}
}

// TestREADMEOnReplicas: the README's script, unchanged but for the address, on
// two development servers that share a database.
func TestREADMEOnReplicas(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	f := newFolder(t)
	f.setenv("WARIFU_STORE="+f.migratedDatabase(), "WARIFU_STORE_CONNS=4")
	a, b := f.dev(), f.dev()
	if a.key != b.key {
		t.Fatalf("two servers of one folder have keys %q and %q", a.key, b.key)
	}
	if !strings.Contains(a.Stdout(), "data in  postgres://warifu:xxxxx@") {
		t.Errorf("it does not say where the data is: %s", a.Stdout())
	}
	f.setenv("WARIFU_URL="+a.url, "WARIFU_API_KEY_FILE="+f.path(teamKeyFile))
	f.followREADME(a, b)
}

// TestServeOnPebbleStore: pebble:DIR is what --data DIR is.
func TestServeOnPebbleStore(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	p := f.serve("--store", "pebble:"+f.path("somewhere"), "--drain-delay", "0s")
	if got := p.call("Claim", claimOf("inventory", "e", 1)); got.Decision != "DECISION_GRANTED" {
		t.Fatalf("%+v", got)
	}
	p.kill()
	f.warifu("doctor", "--store", "pebble:"+f.path("somewhere")).Want(t, 0, "free: no server is running", "")
	f.warifu("doctor", "--data", f.path("somewhere")).Want(t, 0, "free: no server is running", "")
	f.warifu("migrate", "up", "--store", "pebble:"+f.path("somewhere")).Want(t, exit.Usage, "", "has no schema to migrate")
}

// TestServeWithoutDatabase: nobody answers, and it exits instead of waiting.
func TestServeWithoutDatabase(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	f.configure()
	got := f.warifu(f.serveArgs("--store", "postgres://warifu:"+clitest.EscapedPassword+"@127.0.0.1:1/x", "--store-timeout", "1s")...)
	got.Want(t, exit.Unavailable, "", "open postgres://warifu:xxxxx@127.0.0.1:1/x")
	got.WantNoPassword(t)
}

// TestServeOnTheWrongDatabase: the scheme is a promise about the server.
func TestServeOnTheWrongDatabase(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	f := newFolder(t)
	f.configure()
	got := f.warifu(f.serveArgs("--store", clitest.WithScheme("cockroach", clitest.Database(t)))...)
	got.Want(t, got.Code, "", "cockroach, but the server is postgres")
	if got.Code == 0 {
		t.Error("it served")
	}
	got.WantNoPassword(t)
}
