package e2e

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/storage/sqlstore/mitm"
	"github.com/warifu/warifu/storage/sqlstore/pgtest"
)

// f.doctor runs `warifu doctor`, expects the given exit code and returns its checks by name.
// wantFinding expects one check's status and part of its detail, and no other failure.

// The default test database runs with fsync=off.
func TestDoctorReportsFsyncOff(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	f := newWorkDir(t)
	wantFinding(t, f.doctor(exit.Failed, "--store", f.migratedDatabase()), "durability", statusFail, "fsync=off")
}

// Neon runs with fsync=off and gets durability from its replicated WAL service.
func TestDoctorAcceptsFsyncOffOnlyOnNeon(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	f := newWorkDir(t)
	url := f.migratedDatabase()
	neon := clitest.NeonProxy(t, url)
	wantFinding(t, f.doctor(0, "--store", neon), "durability", statusWarn, "Neon")
	wantFinding(t, f.doctor(exit.Failed, "--store", neon+"&synchronous_commit=local"), "durability", statusFail, "Neon")
	// A client can set a Neon parameter on any PostgreSQL, so that alone proves nothing.
	wantFinding(t, f.doctor(exit.Failed, "--store", url+"&neon.timeline_id=1"), "durability", statusFail, "fsync=off")
}

func TestDoctorOnlyWarnsWhenWALFunctionsAreUnavailable(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	f := newWorkDir(t)
	url := f.durableDatabase()
	// The "history" check needs these functions to detect lost commits. The SQLSTATEs are: feature not
	// supported, wrong object state and undefined function.
	for _, code := range []string{"0A000", "55000", "42883"} {
		found := f.doctor(0, "--store", clitest.AuroraProxy(t, url, code))
		wantFinding(t, found, "history", statusWarn, code)
		wantFinding(t, found, "replication", statusWarn, "Aurora")
	}
}

func TestDoctorPrintsAGrantThatFixesMissingPrivileges(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	f := newWorkDir(t)
	owner := f.durableDatabase()
	role := "role_" + databaseName(t, owner)
	clitest.ExecSQL(t, owner, "CREATE ROLE "+role+" LOGIN")
	url := strings.Replace(owner, "//warifu:", "//"+role+":", 1)
	// Run the GRANT statement that the failed check prints. The role can then use the store.
	clitest.ExecSQL(t, owner, mustMatch(t, `(GRANT .*)`, f.doctor(exit.Failed, "--store", url)["privileges"].Detail))
	wantFinding(t, f.doctor(0, "--store", url), "history", statusOK, "")
	f.warifu("keys", "bootstrap", "--store", url).Want(t, 0, "", "")
}

func throughPgBouncer(t *testing.T, server *pgtest.Server, url string, settings ...string) string {
	t.Helper()
	pooler, err := server.NewPooler(t.Context(), settings...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := pooler.Close(); err != nil {
			t.Error(err)
		}
	})
	return pooler.URL(url)
}

func TestDoctorBehindPgBouncerWarnsAboutSessionSettings(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	f := newWorkDir(t)
	found := f.doctor(0, "--store", throughPgBouncer(t, clitest.DurablePostgres(t), f.durableDatabase())) // the server's default is synchronous_commit=off
	wantFinding(t, found, "durability", statusOK, "synchronous_commit=on")
	wantFinding(t, found, "pooler", statusWarn, "ALTER ROLE warifu SET lock_timeout = '5s'")
}

// A throttled CockroachDB rejects the sixth open transaction with XXC02.
func TestDoctorReportsCockroachLicenseThrottling(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	var open atomic.Int64
	proxy, err := mitm.New(mitm.Config{
		Upstream: clitest.Postgres(t).Addr(), Announce: map[string]string{"crdb_version": "CockroachDB CCL v25.2.17"},
		Decide: func(trip mitm.Trip) mitm.Fault {
			begins := slices.ContainsFunc(trip.SQL, func(sql string) bool { return strings.HasPrefix(sql, "BEGIN") })
			if begins && open.Add(1) > 5 {
				return mitm.Fault{Kind: mitm.Refuse, Code: "XXC02"}
			}
			return mitm.Fault{}
		},
	})
	if err == nil {
		err = proxy.Start(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	defer proxy.Close() //nolint:errcheck // the test is over
	url := clitest.WithScheme("cockroach", strings.Replace(clitest.Database(t), clitest.Postgres(t).Addr(), proxy.Addr(), 1))
	if got := newWorkDir(t).doctor(exit.Failed, "--store", url)["licence"]; got.Status != statusFail || !strings.Contains(got.Detail, "XXC02") {
		t.Errorf("licence check = %+v, want a failure that names XXC02", got)
	}
}
