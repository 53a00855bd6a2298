package sqltx_test

import (
	"context"
	"database/sql"
	"errors"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "modernc.org/sqlite" // the driver of the tests

	"github.com/warifu/warifu/sdk/go/sqltx"
)

// The constructors accept each driver's types without type arguments.
var (
	_ sqltx.DB[pgx.Tx]    = sqltx.PostgresDB((*pgxpool.Pool)(nil))
	_ sqltx.DB[pgx.Tx]    = sqltx.PostgresDB((*pgx.Conn)(nil))
	_ sqltx.DB[*sql.Tx]   = sqltx.PostgresSQLDB((*sql.DB)(nil), nil)
	_ sqltx.DB[*sql.Conn] = sqltx.SQLiteDB((*sql.DB)(nil))
)

// wrappedPool embeds a database/sql pool, as query libraries do.
type wrappedPool struct{ *sql.DB }

// The pointers are nil, so any query would panic.
func TestCheckTellsPoolsFromTransactionsWithoutAQuery(t *testing.T) {
	t.Parallel()
	for _, tx := range []sqltx.Tx{
		sqltx.Postgres((*pgxpool.Pool)(nil)), sqltx.PostgresSQL((*sql.DB)(nil)), sqltx.SQLite((*sql.DB)(nil)), sqltx.SQLite(wrappedPool{}),
	} {
		if err := tx.Check(t.Context()); !errors.Is(err, sqltx.ErrNoTransaction) || tx.Transaction() {
			t.Errorf("%v: Check(pool) = %v, want ErrNoTransaction and Transaction() false", tx.Dialect(), err)
		}
	}
	for _, tx := range []sqltx.Tx{sqltx.Postgres((*pgxpool.Tx)(nil)), sqltx.PostgresSQL((*sql.Tx)(nil)), sqltx.SQLite((*sql.Tx)(nil))} {
		if err := tx.Check(t.Context()); err != nil || !tx.Transaction() {
			t.Errorf("%v: Check(transaction) = %v, want nil and Transaction() true", tx.Dialect(), err)
		}
	}
	if err := (sqltx.Tx{}).Check(t.Context()); !errors.Is(err, sqltx.ErrNoDatabase) {
		t.Errorf("Check(zero Tx) = %v, want ErrNoDatabase", err)
	}
}

// Check must query a SQLite connection, and must leave its state unchanged.
func TestCheckDetectsATransactionOnASQLiteConnection(t *testing.T) {
	t.Parallel()
	db, txs := openSQLite(t)
	conn, err := db.Conn(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	tx := sqltx.SQLite(conn)
	for range 2 {
		if err := tx.Check(t.Context()); !errors.Is(err, sqltx.ErrNoTransaction) {
			t.Errorf("Check before BEGIN = %v, want ErrNoTransaction", err)
		}
	}
	for _, statement := range []string{"BEGIN IMMEDIATE", "INSERT INTO t VALUES (1)"} {
		if _, err := tx.Exec(t.Context(), statement); err != nil {
			t.Fatal(err)
		}
		if err := tx.Check(t.Context()); err != nil {
			t.Errorf("Check after %s = %v, want nil", statement, err)
		}
	}
	if err := tx.Abort(t.Context()); err == nil {
		t.Error("Abort succeeded on a bare connection, which has no Rollback method")
	}
	if _, err := tx.Exec(t.Context(), "COMMIT"); err != nil {
		t.Error(err)
	}
	_ = conn.Close()
	// A transaction from Begin can be aborted, and then cannot be committed.
	b, err := txs.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := b.Tx.Abort(t.Context()); err != nil {
		t.Error(err)
	}
	if err := b.Commit(t.Context()); err == nil {
		t.Error("Commit succeeded after Abort")
	}
}

// openSQLite opens a pool of one connection, so a leaked connection blocks the test.
func openSQLite(t *testing.T) (*sql.DB, sqltx.DB[*sql.Conn]) {
	t.Helper()
	db, err := sql.Open("sqlite", filepath.Join(t.TempDir(), "db"))
	if err != nil {
		t.Fatal(err)
	}
	db.SetMaxOpenConns(1)
	t.Cleanup(func() { _ = db.Close() })
	if _, err := db.ExecContext(t.Context(), "CREATE TABLE t (n INTEGER)"); err != nil {
		t.Fatal(err)
	}
	return db, sqltx.SQLiteDB(db)
}

// Only a commit keeps the row. Both commit and rollback work after the caller's
// context is canceled.
func TestSQLiteCommitAndRollbackReturnACleanConnection(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		end  func(ctx context.Context, b sqltx.Begun[*sql.Conn]) error
		rows int64
	}{
		{"commit", func(ctx context.Context, b sqltx.Begun[*sql.Conn]) error { return b.Commit(ctx) }, 1},
		{"commit, then rollback", func(ctx context.Context, b sqltx.Begun[*sql.Conn]) error {
			return errors.Join(b.Commit(ctx), b.Rollback(ctx))
		}, 1},
		{"rollback", func(ctx context.Context, b sqltx.Begun[*sql.Conn]) error { return b.Rollback(ctx) }, 0},
		{"rollback twice", func(ctx context.Context, b sqltx.Begun[*sql.Conn]) error {
			return errors.Join(b.Rollback(ctx), b.Rollback(ctx))
		}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			db, txs := openSQLite(t)
			ctx, cancel := context.WithCancel(t.Context())
			b, err := txs.Begin(ctx)
			if err != nil {
				t.Fatal(err)
			}
			if n, err := b.Tx.Exec(ctx, "INSERT INTO t VALUES (1)"); err != nil || n != 1 {
				t.Fatalf("insert = %d rows, %v, want 1", n, err)
			}
			cancel()
			if err := c.end(ctx, b); err != nil {
				t.Error(err)
			}
			for range 2 {
				next, err := txs.Begin(t.Context()) // fails if a transaction is still open
				if err != nil {
					t.Fatal(err)
				}
				var n int64
				if err := next.Tx.QueryRow(t.Context(), "SELECT count(*) FROM t").Scan(&n); err != nil || n != c.rows {
					t.Errorf("count = %d, %v, want %d", n, err, c.rows)
				}
				if err := next.Rollback(t.Context()); err != nil {
					t.Error(err)
				}
			}
			if open := db.Stats().InUse; open != 0 {
				t.Errorf("%d connections are still held", open)
			}
		})
	}
}

func TestSQLiteQueryReturnsRowsOrErrNoRows(t *testing.T) {
	t.Parallel()
	_, txs := openSQLite(t)
	b, err := txs.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := b.Native.ExecContext(t.Context(), "INSERT INTO t VALUES (1), (2)"); err != nil {
		t.Fatal(err)
	}
	rows, err := b.Tx.Query(t.Context(), "SELECT n FROM t ORDER BY n")
	if err != nil {
		t.Fatal(err)
	}
	sum := int64(0)
	for rows.Next() {
		var n int64
		if err := rows.Scan(&n); err != nil {
			t.Fatal(err)
		}
		sum += n
	}
	rows.Close()
	if err := rows.Err(); err != nil || sum != 3 {
		t.Errorf("sum = %d, %v, want 3", sum, err)
	}
	if err := b.Tx.QueryRow(t.Context(), "SELECT n FROM t WHERE n = 9").Scan(&sum); !errors.Is(err, sql.ErrNoRows) {
		t.Errorf("QueryRow without a match = %v, want ErrNoRows", err)
	}
	if _, err := b.Tx.Query(t.Context(), "SELECT nothing"); err == nil {
		t.Error("an invalid query succeeded")
	}
	if err := b.Commit(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestSQLiteFailedBeginReleasesItsConnection(t *testing.T) {
	t.Parallel()
	db, txs := openSQLite(t)
	db.SetMaxOpenConns(2)
	first, err := txs.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if _, err := txs.Begin(t.Context()); err == nil {
			t.Fatal("a second write transaction started while the first was open")
		}
	}
	if held := db.Stats().InUse; held != 1 {
		t.Errorf("%d connections are in use, want 1", held)
	}
	if err := first.Commit(t.Context()); err != nil {
		t.Error(err)
	}
	last, err := txs.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := last.Rollback(t.Context()); err != nil {
		t.Error(err)
	}
}
