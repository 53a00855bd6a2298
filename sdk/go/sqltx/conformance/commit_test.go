package conformance

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/sdk/go/sqltx/conformance/internal/stockdb"
)

func openGORM(t *testing.T, pool *pgxpool.Pool, prepare bool) *gorm.DB {
	t.Helper()
	db := must(gorm.Open(postgres.Open(pool.Config().ConnString()), &gorm.Config{PrepareStmt: prepare, Logger: logger.Discard}))
	t.Cleanup(func() { _ = must(db.DB()).Close() })
	return db
}

// transactions opens a transaction in each library's own way, calls work, and returns the error of the commit.
var transactions = map[string]func(t *testing.T, pool *pgxpool.Pool, work func(sqltx.Tx)) error{
	"pgx and sqlc": func(t *testing.T, pool *pgxpool.Pool, work func(sqltx.Tx)) error {
		t.Helper()
		return pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
			err := stockdb.New(pool).WithTx(tx).Reserve(t.Context(), "snack")
			work(sqltx.Postgres(tx))
			return err
		})
	},
	"database/sql": func(t *testing.T, pool *pgxpool.Pool, work func(sqltx.Tx)) error {
		t.Helper()
		tx := must(must(openGORM(t, pool, false).DB()).BeginTx(t.Context(), nil))
		work(sqltx.PostgresSQL(tx))
		return tx.Commit()
	},
	"GORM":                  gormTransaction(false),
	"GORM with PrepareStmt": gormTransaction(true),
}

func gormTransaction(prepare bool) func(*testing.T, *pgxpool.Pool, func(sqltx.Tx)) error {
	return func(t *testing.T, pool *pgxpool.Pool, work func(sqltx.Tx)) error {
		t.Helper()
		return openGORM(t, pool, prepare).Transaction(func(tx *gorm.DB) error {
			work(sqltx.PostgresSQL(tx.Statement.ConnPool))
			return nil
		})
	}
}

// record applies the order with a handler that writes to the outbox.
func record(ctx context.Context, tx sqltx.Tx) warifu.Result {
	return must(in.Apply(ctx, tx, order, func(ctx context.Context) (warifu.Completion, error) {
		_, err := box.Write(ctx, tx, outbox.Event{Topic: "reserved"})
		return warifu.Completion{}, err
	}))
}

func wantRecords(t *testing.T, pool *pgxpool.Pool, n int) {
	t.Helper()
	var got [2]int
	err := pool.QueryRow(t.Context(), "SELECT (SELECT count(*) FROM warifu_inbox), (SELECT count(*) FROM warifu_outbox)").Scan(&got[0], &got[1])
	if err != nil || got != [2]int{n, n} {
		t.Fatalf("inbox and outbox: %v, want %d of each; %v", got, n, err)
	}
}

// PostgreSQL responds to the COMMIT of an aborted transaction with a rollback, and not with an error.
func TestCommitFailsAfterIgnoredSQLError(t *testing.T) {
	for name, transaction := range transactions {
		t.Run(name, func(t *testing.T) {
			pool := newStockDB(t)
			err := transaction(t, pool, func(tx sqltx.Tx) {
				record(t.Context(), tx)
				_, _ = tx.Exec(t.Context(), "SELECT 1/0")
			})
			if !errors.Is(err, pgx.ErrTxCommitRollback) {
				t.Fatalf("commit = %v, want ErrTxCommitRollback", err)
			}
			wantRecords(t, pool, 0)
		})
	}
}

func TestTablesSurviveAutoMigrate(t *testing.T) {
	type customer struct{ ID int }
	pool := newStockDB(t)
	if err := gormTransaction(false)(t, pool, func(tx sqltx.Tx) { record(t.Context(), tx) }); err != nil {
		t.Fatal(err)
	}
	if err := openGORM(t, pool, false).AutoMigrate(&customer{}); err != nil {
		t.Fatal(err)
	}
	must(pool.Exec(t.Context(), "SELECT id FROM customers"))
	wantRecords(t, pool, 1)
}
