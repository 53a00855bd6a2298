package pgtest

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Attach uses an existing PostgreSQL server instead of starting one.
func TestAttachIsolatesItsDataAndCannotControlTheServer(t *testing.T) {
	t.Parallel()
	needPostgres(t)
	hba := filepath.Join(worldWritableDir(t), "hba.conf")
	mustNil(t, os.WriteFile(hba, []byte("host all warifu 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 scram-sha-256\n"), 0o644))
	host := startServer(t, Config{Settings: map[string]string{"hba_file": hba}})
	admin := dial(t, host.URL())
	mustExec(t, admin, "CREATE ROLE tester SUPERUSER LOGIN PASSWORD 's3cret/'", "CREATE DATABASE existing")
	const databases = "SELECT string_agg(datname, ' ' ORDER BY datname) FROM pg_database"
	before := queryValue(t, admin, databases)

	if _, err := Attach(t.Context(), "postgres://tester:wrong@"+host.Addr()+"/existing"); err == nil {
		t.Error("attached with a wrong password")
	}
	url := "postgresql://tester:s3cret%2F@" + host.Addr() + "/existing"
	first, err := Attach(t.Context(), url)
	mustNil(t, err)
	second, err := Attach(t.Context(), url)
	mustNil(t, err)

	// Both create the same names without a conflict.
	for _, s := range []*Server{first, second} {
		schema, _, err := s.Schema(t.Context())
		mustNil(t, err)
		database, _, err := s.Database(t.Context())
		mustNil(t, err)
		for _, url := range []string{s.URL(), schema, database} {
			mustExec(t, dial(t, url), "CREATE TABLE items (n int)")
		}
	}
	if got := queryValue(t, dial(t, url), "SELECT count(*)::text FROM pg_stat_user_tables"); got != "0" {
		t.Errorf("the existing database has %s new tables", got)
	}

	_, poolerErr := first.NewPooler(t.Context())
	_, standbyErr := first.NewStandby(t.Context())
	for i, err := range []error{
		first.Kill(), first.Stop(), first.Start(), first.Pause(), first.Resume(),
		first.RequireStandby(t.Context()), first.Promote(t.Context()), poolerErr, standbyErr,
		first.StopReplication(t.Context()), first.Rejoin(t.Context(), first),
	} {
		if !errors.Is(err, ErrAttached) {
			t.Errorf("control method %d returned %v, want ErrAttached", i, err)
		}
	}

	mustNil(t, first.Close())
	mustExec(t, dial(t, second.URL()), "SELECT FROM items")
	mustNil(t, second.Close())
	if after := queryValue(t, admin, databases); after != before {
		t.Errorf("databases after Close: %s; want %s", after, before)
	}
}

func TestAttachRejectsBadURLsWithoutLeakingThePassword(t *testing.T) {
	t.Parallel()
	for _, url := range []string{
		"", "host=127.0.0.1 password=s3cret", "mysql://u:s3cret@127.0.0.1/db", "postgres://u:s3cret@/db",
		"postgres://u:s3cret%@127.0.0.1/db", "postgres://u:s3cret@127.0.0.1/db?sslmode=require",
	} {
		if _, err := parseExternal(url); !errors.Is(err, ErrURL) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%q: got %v, want ErrURL without the password", url, err)
		}
	}
	if u, err := parseExternal("postgres://u@[::1]"); err != nil || u.String() != "postgres://u@[::1]:5432?sslmode=disable" {
		t.Errorf("got %v, %v; want the default port and sslmode", u, err)
	}
}
