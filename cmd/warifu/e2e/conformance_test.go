package main

import (
	"context"
	"errors"
	"io"
	"strings"
	"syscall"
	"testing"

	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/storagetest"
)

func TestConformanceOnDatabase(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	f.patience *= 10 // it opens a store more than a hundred times
	url := database(t)
	f.warifu("conformance", "--store", url).want(t, exitSchema, "", "make them with --migrate")
	if n := queryInt(t, url, "SELECT count(*) FROM pg_tables WHERE schemaname = 'public'"); n != 0 {
		t.Fatalf("%d tables were made without --migrate", n)
	}
	f.write("store.url", throughPgBouncer(t, url)) // package sqlstore runs the suites directly
	got := f.warifu("conformance", "--store-file", "store.url", "--migrate")
	got.want(t, 0, "run against postgres://warifu:xxxxx@", "")
	got.want(t, 0, ", postgres 15.", "")
	got.want(t, 0, "PASS sql/all ", "")
	got.wantNoPassword(t)
	if passed := strings.Count(got.stdout, "\nPASS "); passed < 50 || strings.Contains(got.stdout, "FAIL") || strings.Contains(got.stdout, "EXCEPT") {
		t.Errorf("%d passed: %s", passed, got.stdout)
	}
	for _, table := range tables {
		if n := queryInt(t, url, "SELECT count(*) FROM "+table.name); n != 0 {
			t.Errorf("it left %d rows in %s", n, table.name)
		}
	}
}

// TestConformanceRefusesClaims: what it would delete is somebody's.
func TestConformanceRefusesClaims(t *testing.T) {
	t.Parallel()
	for _, table := range []string{"claims", "claim_results"} {
		t.Run(table, func(t *testing.T) {
			t.Parallel()
			f := newFolder(t)
			url := f.migratedDatabase()
			want := 1
			if table == "claims" {
				want = grow(t, url)
			} else {
				execSQL(t, url, "INSERT INTO claim_results VALUES (0, 1, 'c', 'e', 1, '')")
			}
			f.warifu("conformance", "--store", url, "--migrate").want(t, exitUsage, "", "table "+table+" is not empty")
			if n := queryInt(t, url, "SELECT count(*) FROM "+table); n != want {
				t.Errorf("%d rows of %s are left", n, table)
			}
		})
	}
}

func TestConformanceKeepsRegistryData(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	url := f.migratedDatabase()
	f.warifu("keys", "bootstrap", "--store", url).want(t, 0, "", "")
	p := f.start("conformance", "--store", url)
	p.until(p.stdout, "PASS ") // one case has emptied its tables
	p.signal(syscall.SIGINT)
	if p.wait(); !strings.Contains(p.stdout.String(), "\nNOT RUN ") {
		t.Errorf("it does not report what it left out: %s", p.stdout)
	}
	if n := queryInt(t, url, "SELECT count(*) FROM registry_rows"); n != 1 {
		t.Errorf("%d registry rows are left, want the key", n)
	}
}

// TestConformanceInterrupted: it empties the database before it ends.
func TestConformanceInterrupted(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	url := f.migratedDatabase()
	p := f.start("conformance", "--store", url)
	p.until(p.stdout, "PASS ")
	p.signal(syscall.SIGINT)
	if code := p.wait(); code == 0 {
		t.Fatalf("exit code 0: %s", p.stdout)
	}
	for _, table := range tables {
		if n := queryInt(t, url, "SELECT count(*) FROM "+table.name); n != 0 {
			t.Errorf("it left %d rows in %s", n, table.name)
		}
	}
	if !strings.Contains(p.stdout.String(), "run against ") {
		t.Errorf("it does not say what it ran against: %s", p.stdout)
	}
}

// TestConformanceEmptiesWhenEnded: a context that has ended does not keep it
// from clearing up.
func TestConformanceEmptiesWhenEnded(t *testing.T) {
	t.Parallel()
	url := newFolder(t).migratedDatabase()
	grow(t, url)
	pool, err := sqlstore.NewMaintenancePool(t.Context(), sqlstore.Config{URL: url})
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	s := &scratch{pool: pool}
	if err := s.empty(ended); err != nil {
		t.Fatal(err)
	}
	if n := queryInt(t, url, "SELECT count(*) FROM claims"); n != 0 {
		t.Errorf("%d claims are left", n)
	}
}

// TestConformanceOnTheCockroachPath shows that the cases reach every CockroachDB
// statement. PostgreSQL runs them, behind a proxy.
func TestConformanceOnTheCockroachPath(t *testing.T) {
	t.Parallel()
	url := cockroachProxy(t, newFolder(t).migratedDatabase(), "CockroachDB CCL v25.2.17")
	var out strings.Builder
	if err := testScratch(t, url).run(t.Context(), &out, sqlstore.Cockroach); err != nil {
		t.Errorf("%v\n%s", err, &out)
	}
}

func TestConformanceNamesStatementsThatDidNotRun(t *testing.T) {
	t.Parallel()
	url := newFolder(t).migratedDatabase()
	execSQL(t, url, "ALTER TABLE claims ADD CHECK (event_id <> 'kept')") // fails the sweep case
	s := testScratch(t, url)
	if err := s.runLiveCases(t.Context(), io.Discard); !errors.Is(err, storagetest.ErrFailed) {
		t.Errorf("cases: %v", err)
	}
	var out strings.Builder
	if err := reportCoverage(&out, s.cfg.Coverage, sqlstore.Postgres); !errors.Is(err, storagetest.ErrFailed) {
		t.Errorf("coverage: %v", err)
	}
	// release was sent, but it timed out on the lock.
	for name, want := range map[string]bool{"sweep_scan": true, "registry_load": true, "release": true, "clock": false, "locked": false} {
		if strings.Contains(out.String(), " "+name+",") != want {
			t.Errorf("%s: want named = %v in %s", name, want, &out)
		}
	}
}

func testScratch(t *testing.T, url string) *scratch {
	t.Helper()
	at, err := parseTarget(url)
	if err != nil {
		t.Fatal(err)
	}
	s := &scratch{target: at, cfg: scratchConfig(at, "")}
	if s.pool, err = sqlstore.NewMaintenancePool(t.Context(), s.cfg); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.pool.Close)
	return s
}
