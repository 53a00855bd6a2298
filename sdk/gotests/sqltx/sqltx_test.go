package sqltx_test

import (
	"database/sql"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/warifu/warifu/sdk/go/sqltx"
)

// This also checks that the constructors compile without type arguments.
func TestEachDriverTypeReportsItsDialect(t *testing.T) {
	t.Parallel()
	for _, tx := range []sqltx.Tx{
		sqltx.Postgres(pgx.Tx(nil)), sqltx.Postgres((*pgx.Conn)(nil)), sqltx.Postgres((*pgxpool.Pool)(nil)),
		sqltx.PostgresSQL((*sql.Tx)(nil)), sqltx.PostgresSQL((*sql.Conn)(nil)), sqltx.PostgresSQL((*sql.DB)(nil)),
	} {
		if tx.Dialect() != sqltx.DialectPostgres {
			t.Errorf("dialect = %v, want PostgreSQL", tx.Dialect())
		}
	}
	if tx := sqltx.SQLite((*sql.Tx)(nil)); tx.Dialect() != sqltx.DialectSQLite {
		t.Errorf("dialect = %v, want SQLite", tx.Dialect())
	}
}
