package e2e

import (
	"encoding/json"
	"os/exec"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// migratedDatabase returns the URL of a new database with this program's schema.
func (f *workDir) migratedDatabase() string {
	f.t.Helper()
	return f.migrate(clitest.Database(f.t))
}

// durableDatabase is migratedDatabase on a server with fsync.
func (f *workDir) durableDatabase() string {
	f.t.Helper()
	return f.migrate(clitest.DatabaseOn(f.t, clitest.DurablePostgres(f.t)))
}

func (f *workDir) migrate(url string) string {
	f.t.Helper()
	f.warifu("migrate", "up", "--store", url).Want(f.t, 0, "no migrations are pending", "")
	return url
}

// schemaStatus is the JSON output of `warifu migrate status`.
type schemaStatus struct {
	Version, Known int64
	Newer          bool
	Pending        []struct{ ID string }
	Holder         string
}

func (f *workDir) schemaStatus(code int, args ...string) schemaStatus {
	f.t.Helper()
	got := f.warifu(append([]string{"migrate", "status", "-o", "json"}, args...)...)
	got.Want(f.t, code, "", "")
	var s schemaStatus
	if err := json.Unmarshal([]byte(got.Stdout), &s); err != nil {
		f.t.Fatalf("migrate status: JSON error %v in %+v", err, got)
	}
	return s
}

func TestMigrateUpAppliesPendingStepsOnce(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	f := newWorkDir(t)
	url := clitest.Database(t)
	f.setenv("WARIFU_STORE=" + url)
	before := f.schemaStatus(exit.Schema)
	if before.Version != 0 || before.Known < 1 || len(before.Pending) == 0 || before.Newer {
		t.Fatalf("status of an empty database = %+v, want version 0 with pending steps", before)
	}
	f.warifu("migrate", "status").Want(t, exit.Schema, "pending       001.1 (001_claims.postgres.sql)", "")
	first := f.warifu("migrate", "up")
	first.Want(t, 0, "no migrations are pending", "")
	if n := strings.Count(first.Stdout, "applied "); n != len(before.Pending) {
		t.Errorf("%d steps applied, want the %d pending ones: %s", n, len(before.Pending), first.Stdout)
	}
	again := f.warifu("migrate", "up")
	again.Want(t, 0, "no migrations are pending", "")
	if strings.Contains(again.Stdout, "applied") {
		t.Errorf("the second run applied steps again: %s", again.Stdout)
	}
	after := f.schemaStatus(0)
	if after.Version != after.Known || len(after.Pending) != 0 || after.Holder != "" {
		t.Errorf("status after migrating = %+v, want the latest version, nothing pending and no lock holder", after)
	}
	f.warifu("migrate", "print").Want(t, 0, "", "no migrations are pending")
	// A schema from a later release is reported, and is not an error.
	clitest.ExecSQL(t, url, "UPDATE warifu_schema SET version = 99")
	if newer := f.schemaStatus(0); !newer.Newer {
		t.Errorf("status at version 99 = %+v, want Newer", newer)
	}
	f.warifu("migrate", "up").Want(t, 0, "newer than this version", "")
	first.WantNoPassword(t)
}

func TestPrintedMigrationCanBeAppliedWithPsql(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	f := newWorkDir(t)
	url := clitest.Database(t)
	printed := f.warifu("migrate", "print", "--store", url)
	printed.Want(t, 0, "CREATE TABLE IF NOT EXISTS claims", "")
	printed.WantNoPassword(t)
	offline := f.warifu("migrate", "print", "--all", "--store", "postgres://nowhere.invalid/x")
	if offline.Stdout != printed.Stdout {
		t.Errorf("print --all without a database = %+v, want the same SQL as for an empty database", offline)
	}
	f.warifu("migrate", "print", "--all", "--store", "cockroach://nowhere.invalid/x").Want(t, 0, "-- Warifu schema, cockroach", "")
	psql := exec.CommandContext(t.Context(), "psql", "--no-psqlrc", "--quiet", "--file", "-", url)
	psql.Stdin = strings.NewReader(printed.Stdout)
	if out, err := psql.CombinedOutput(); err != nil {
		t.Fatalf("psql: %v\n%s", err, out)
	}
	if s := f.schemaStatus(0, "--store", url); s.Version != s.Known {
		t.Errorf("status after psql = %+v, want the latest version", s)
	}
	if n := clitest.QueryInt(t, url, "SELECT count(*) FROM claims"); n != 0 {
		t.Errorf("the new table has %d claims, want 0", n)
	}
}

func TestMigrateReportsUnusableStoresWithoutThePassword(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	f := newWorkDir(t)
	f.warifu("migrate").Want(t, exit.Usage, "", "requires a subcommand")
	f.warifu("migrate", "up").Want(t, exit.Usage, "", "has no schema to migrate")
	f.warifu("migrate", "up", "--store", "mysql://u:"+clitest.EscapedPassword+"@h/x").Want(t, exit.Usage, "", "store: must be pebble:DIR")
	wrong := f.warifu("migrate", "up", "--store", clitest.WithScheme("cockroach", clitest.Database(t)))
	wrong.Want(t, exit.Failed, "", "cockroach, but the server is postgres")
	wrong.WantNoPassword(t)
	unreachable := f.warifu("migrate", "status", "--store", "postgres://u:"+clitest.EscapedPassword+"@127.0.0.1:1/x")
	unreachable.Want(t, exit.Failed, "", "inspect postgres://u:xxxxx@127.0.0.1:1/x")
	unreachable.WantNoPassword(t)
}
