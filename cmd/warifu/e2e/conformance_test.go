package e2e

import (
	"strings"
	"syscall"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

func TestConformanceOnDatabase(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	f := newFolder(t)
	f.patience *= 3 // it opens a store more than a hundred times
	url := clitest.Database(t)
	f.warifu("conformance", "--store", url).Want(t, exit.Schema, "", "pass --migrate")
	if n := clitest.QueryInt(t, url, "SELECT count(*) FROM pg_tables WHERE schemaname = 'public'"); n != 0 {
		t.Fatalf("%d tables were made without --migrate", n)
	}
	f.write("store.url", throughPgBouncer(t, clitest.Postgres(t), url)) // package sqlstore runs the suites directly
	got := f.spawnBuilt("conformance", "--store-file", f.path("store.url"), "--migrate")
	got.Want(t, 0, "ran against postgres://warifu:xxxxx@", "")
	got.Want(t, 0, ", postgres 15.", "")
	got.Want(t, 0, "PASS sql/all ", "")
	got.WantNoPassword(t)
	if passed := strings.Count(got.Stdout, "\nPASS "); passed < 50 || strings.Contains(got.Stdout, "FAIL") || strings.Contains(got.Stdout, "EXCEPT") {
		t.Errorf("%d passed: %s", passed, got.Stdout)
	}
	for _, table := range tables {
		if n := clitest.QueryInt(t, url, "SELECT count(*) FROM "+table); n != 0 {
			t.Errorf("it left %d rows in %s", n, table)
		}
	}
}

// TestConformanceRefusesClaims: what it would delete is somebody's.
func TestConformanceRefusesClaims(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	for _, table := range []string{"claims", "claim_results"} {
		t.Run(table, func(t *testing.T) {
			t.Parallel()
			f := newFolder(t)
			url := f.migratedDatabase()
			want := 1
			if table == "claims" {
				want = clitest.FillClaims(t, url)
			} else {
				clitest.ExecSQL(t, url, "INSERT INTO claim_results VALUES (0, 1, 'c', 'e', 1, '')")
			}
			f.warifu("conformance", "--store", url, "--migrate").Want(t, exit.Usage, "", "table "+table+" is not empty")
			if n := clitest.QueryInt(t, url, "SELECT count(*) FROM "+table); n != want {
				t.Errorf("%d rows of %s are left", n, table)
			}
		})
	}
}

func TestConformanceKeepsRegistryData(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	f := newFolder(t)
	url := f.migratedDatabase()
	f.warifu("keys", "bootstrap", "--store", url).Want(t, 0, "", "")
	p := f.start("conformance", "--store", url)
	p.awaitText(p.Stdout, "PASS ") // one case has emptied its tables
	p.MustSignal(t, syscall.SIGINT)
	if p.wait(); !strings.Contains(p.Stdout(), "\nNOT RUN ") {
		t.Errorf("it does not report what it left out: %s", p.Stdout())
	}
	if n := clitest.QueryInt(t, url, "SELECT count(*) FROM registry_rows"); n != 1 {
		t.Errorf("%d registry rows are left, want the key", n)
	}
}

// TestConformanceInterrupted: it empties the database before it ends.
func TestConformanceInterrupted(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	f := newFolder(t)
	url := f.migratedDatabase()
	p := f.start("conformance", "--store", url)
	p.awaitText(p.Stdout, "PASS ")
	p.MustSignal(t, syscall.SIGINT)
	if code := p.wait(); code == 0 {
		t.Fatalf("exit code 0: %s", p.Stdout())
	}
	for _, table := range tables {
		if n := clitest.QueryInt(t, url, "SELECT count(*) FROM "+table); n != 0 {
			t.Errorf("it left %d rows in %s", n, table)
		}
	}
	if !strings.Contains(p.Stdout(), "ran against ") {
		t.Errorf("it does not say what it ran against: %s", p.Stdout())
	}
}

// tables are those that `warifu conformance` writes to.
var tables = []string{"claims", "claim_results", "registry_rows", "registry_audit", "registry_seen", "registry_leases", "registry_notes", "registry_meta", "activity"}
