package inbox_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/storage/sqlstore/mitm"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// opaque hides the driver, and with it the driver's transaction status.
type opaque struct{ sqltx.SQL }

// The proxy imitates CockroachDB's autocommit_before_ddl, under which a SAVEPOINT
// succeeds outside a transaction. The setting test.status replaces transaction_status.
func TestCheckDetectsTransactionsWhereSavepointsNeverFail(t *testing.T) {
	t.Parallel()
	proxy, err := mitm.New(mitm.Config{Upstream: testdb.Shared(t).Addr(), Rewrite: func(query string) string {
		if strings.Contains(query, "SAVEPOINT") {
			return "SELECT 1"
		}
		return strings.ReplaceAll(query, "transaction_status", "test.status")
	}})
	if err != nil {
		t.Fatal(err)
	}
	if err := proxy.Start(context.Background()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = proxy.Close() })
	url, err := proxy.URL(testdb.Shared(t).URL())
	if err != nil {
		t.Fatal(err)
	}
	wrapped := func(url string) *stockDB {
		db := openSQL("pgx", url, t.Fatal)
		return &stockDB{close: func() { _ = db.Close() }, conn: connOf(db, func(c sqltx.SQL) sqltx.Tx { return sqltx.PostgresSQL(opaque{c}) })}
	}
	for name, s := range map[string]*stockDB{
		"pgx":                   dbLocation{"pgx", url}.open(t.Context(), t.Fatal),
		"database/sql":          dbLocation{"database/sql", url}.open(t.Context(), t.Fatal),
		"wrapper":               wrapped(url + "&test.status=NoTxn"),
		"wrapper on PostgreSQL": wrapped(testdb.Shared(t).URL()),
	} {
		t.Cleanup(s.close)
		conn := s.connection(t)
		if err := conn.Check(t.Context()); !errors.Is(err, sqltx.ErrNoTransaction) {
			t.Errorf("%s: Check outside a transaction = %v, want ErrNoTransaction", name, err)
		}
		if _, err := conn.Exec(t.Context(), "BEGIN; SET LOCAL test.status = 'Open'"); err != nil {
			t.Fatal(err)
		}
		if err := conn.Check(t.Context()); err != nil {
			t.Errorf("%s: Check inside a transaction = %v, want nil", name, err)
		}
	}
}
