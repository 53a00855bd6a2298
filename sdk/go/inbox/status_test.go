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

// TestCheckWhereSavepointsNeverFail imitates CockroachDB's autocommit_before_ddl.
func TestCheckWhereSavepointsNeverFail(t *testing.T) {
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
	wrapped := func(url string) *shop {
		db := openSQL("pgx", url, t.Fatal)
		return &shop{close: func() { _ = db.Close() }, conn: connOf(db, func(c sqltx.SQL) sqltx.Tx { return sqltx.PostgresSQL(opaque{c}) })}
	}
	for name, s := range map[string]*shop{
		"pgx":                   place{"pgx", url}.open(t.Context(), t.Fatal),
		"database/sql":          place{"database/sql", url}.open(t.Context(), t.Fatal),
		"wrapper":               wrapped(url + "&test.status=NoTxn"),
		"wrapper on PostgreSQL": wrapped(testdb.Shared(t).URL()),
	} {
		t.Cleanup(s.close)
		conn := s.connection(t)
		if err := conn.Check(t.Context()); !errors.Is(err, sqltx.ErrNoTransaction) {
			t.Errorf("%s, outside a transaction: %v", name, err)
		}
		if _, err := conn.Exec(t.Context(), "BEGIN; SET LOCAL test.status = 'Open'"); err != nil {
			t.Fatal(err)
		}
		if err := conn.Check(t.Context()); err != nil {
			t.Errorf("%s, inside a transaction: %v", name, err)
		}
	}
}
