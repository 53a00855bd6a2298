package sqlstore_test

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/sqlstore/pgtest"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// countAllowedConnections opens connections until the database rejects one, and returns their number.
func countAllowedConnections(t *testing.T, url string) (n int64) {
	t.Helper()
	for ; ; n++ {
		conn, err := pgx.Connect(t.Context(), url)
		if refusal, ok := errors.AsType[*pgconn.PgError](err); ok && refusal.Code == "53300" {
			return n
		}
		mustSucceed(t, err)
		defer conn.Close(context.Background()) //nolint:errcheck // all stay open until the refusal
	}
}

// The CI step postgres-latest runs this test on a PostgreSQL that has reserved_connections.
func TestInspectCountsTheConnectionsThatARoleCanOpen(t *testing.T) {
	t.Parallel()
	roles := map[string]string{"plain": ""}
	settings := map[string]string{"max_connections": "16"}
	if newSQLSession(t, testdb.Private(t, pgtest.Config{}).URL()).queryInt("SELECT count(*) FROM pg_settings WHERE name = 'reserved_connections'") == 1 {
		settings["reserved_connections"] = "5"
		roles["member"] = "IN ROLE pg_use_reserved_connections"
		roles["passive_member"] = "NOINHERIT IN ROLE pg_use_reserved_connections"
	} else if os.Getenv("WARIFU_TEST_POSTGRES_LATEST") != "" {
		t.Fatal("this PostgreSQL has no reserved_connections")
	}
	server := testdb.Private(t, pgtest.Config{Settings: settings})
	superuser := newSQLSession(t, server.URL())
	awaitDisconnects := func() {
		poll.Eventually(t, "the role's connections to end", func() bool {
			return superuser.queryInt("SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'") == 1
		})
	}
	for role, options := range roles {
		superuser.run("CREATE ROLE " + role + " LOGIN " + options)
		url := strings.Replace(server.URL(), "//warifu", "//"+role, 1)
		seen, err := sqlstore.Inspect(t.Context(), sqlstore.Config{URL: url}, time.Now)
		mustSucceed(t, err)
		awaitDisconnects()
		if want := countAllowedConnections(t, url) + 1; seen.Connections.Max != want { // one is the superuser's
			t.Errorf("%s: the limit is reported as %d, but is %d", role, seen.Connections.Max, want)
		}
		awaitDisconnects()
	}
}
