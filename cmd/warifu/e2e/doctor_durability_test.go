package main

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/sqlstore/mitm"
	"github.com/warifu/warifu/storage/sqlstore/pgtest"
)

func TestDoctorReportsFsyncOff(t *testing.T) {
	t.Parallel()
	server, err := pgtest.New(t.Context(), pgtest.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close() //nolint:errcheck // the test is over
	f := newFolder(t)
	f.warifu("migrate", "up", "--store", server.URL()).want(t, 0, "", "")
	wantFinding(t, f.doctor(exitFailed, "--store", server.URL()), "durability", statusFail, "fsync=off")
}

func TestDoctorNamesTheMissingGrants(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	owner := f.migratedDatabase()
	role := "role_" + match(t, `/(database_\d+)`, owner)
	execSQL(t, owner, "CREATE ROLE "+role+" LOGIN")
	url := strings.Replace(owner, "//warifu:", "//"+role+":", 1)
	execSQL(t, owner, match(t, `(GRANT .*)`, f.doctor(exitFailed, "--store", url)["privileges"].Detail))
	wantFinding(t, f.doctor(0, "--store", url), "history", statusOK, "")
	f.warifu("keys", "bootstrap", "--store", url).want(t, 0, "", "")
}

func throughPgBouncer(t *testing.T, url string) string {
	t.Helper()
	pooler, err := postgresServer(t).NewPooler(t.Context())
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

func TestDoctorBehindPgBouncer(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	found := f.doctor(0, "--store", throughPgBouncer(t, f.migratedDatabase())) // the server's default is synchronous_commit=off
	wantFinding(t, found, "durability", statusOK, "synchronous_commit=on")
	wantFinding(t, found, "pooler", statusWarn, "ALTER ROLE warifu SET lock_timeout = '5s'")
}

func TestDoctorJudgesReplication(t *testing.T) {
	t.Parallel()
	for want, cases := range map[string][]sqlstore.Durability{
		statusOK:   {{}, {StandbyNames: "*", Standbys: 1}},
		statusWarn: {{Standbys: 1}, {StandbyNames: "*", Standbys: 1, SynchronousCommit: "local"}},
		statusFail: {{StandbyNames: "*"}},
	} {
		for _, d := range cases {
			if got := durabilityOf(d)[1]; got.Status != want {
				t.Errorf("%+v: %+v, want %s", d, got, want)
			}
		}
	}
}

func TestDoctorReportsLicenceThrottling(t *testing.T) {
	t.Parallel()
	var open atomic.Int64
	proxy, err := mitm.New(mitm.Config{
		Upstream: postgresServer(t).Addr(), Announce: map[string]string{"crdb_version": "CockroachDB CCL v25.2.17"},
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
	url := asScheme("cockroach", strings.Replace(database(t), postgresServer(t).Addr(), proxy.Addr(), 1))
	if got := newFolder(t).doctor(exitFailed, "--store", url)["licence"]; got.Status != statusFail || !strings.Contains(got.Detail, "XXC02") {
		t.Errorf("%+v", got)
	}
}
