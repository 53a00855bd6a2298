package conformance

import (
	"context"
	"database/sql"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"gorm.io/gorm"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/sdk/go/sqltx/conformance/internal/stockdb"
)

// docs/build/inbox.md and docs/reference/orms.md quote this file. Each recipe uses the inbox or
// the outbox in a transaction of GORM or sqlc. conformance_test.go runs them.

var (
	in  = must(inbox.New(inbox.Config{RedeliveryWindow: time.Hour}))
	box = must(outbox.New(outbox.Config{}))
)

func gormRun(ctx context.Context, db *gorm.DB, event warifu.Event, reserve func(*gorm.DB) error) (warifu.Result, error) {
	sqlDB := must(db.DB())
	return inbox.Run(ctx, in, sqltx.PostgresSQLDB(sqlDB, nil), event, func(ctx context.Context, sqlTx *sql.Tx) (warifu.Completion, error) {
		tx := db.WithContext(ctx) // a copy, so the next line leaves db unchanged
		tx.Statement.ConnPool = sqlTx
		return warifu.Completion{}, reserve(tx)
	})
}

func gormApply(ctx context.Context, db *gorm.DB, event warifu.Event, reserve func(*gorm.DB) error) (result warifu.Result, err error) {
	err = db.WithContext(ctx).Transaction(func(tx *gorm.DB) (err error) {
		result, err = in.Apply(ctx, sqltx.PostgresSQL(tx.Statement.ConnPool), event, func(context.Context) (warifu.Completion, error) {
			return warifu.Completion{}, reserve(tx)
		})
		return err
	})
	return result, err
}

func gormWrite(tx *gorm.DB, reserved outbox.Event) error {
	_, err := box.Write(tx.Statement.Context, sqltx.PostgresSQL(tx.Statement.ConnPool), reserved)
	return err
}

func sqlcRun(ctx context.Context, pool *pgxpool.Pool, event warifu.Event, reserved outbox.Event) (warifu.Result, error) {
	queries := stockdb.New(pool)
	return inbox.Run(ctx, in, sqltx.PostgresDB(pool), event, func(ctx context.Context, tx pgx.Tx) (warifu.Completion, error) {
		if err := queries.WithTx(tx).Reserve(ctx, "snack"); err != nil {
			return warifu.Completion{}, err
		}
		_, err := box.Write(ctx, sqltx.Postgres(tx), reserved)
		return warifu.Completion{}, err
	})
}
