package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/warifu/warifu/cmd/internal/appdb"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

const databaseTimeout = 5 * time.Second

// newPool returns a pool that connects on first use.
func newPool(ctx context.Context, address string) (*pgxpool.Pool, error) {
	cfg, err := appdb.ParseURL(address)
	if err != nil {
		return nil, err
	}
	cfg.ConnConfig.ConnectTimeout = cmp.Or(cfg.ConnConfig.ConnectTimeout, databaseTimeout)
	return pgxpool.NewWithConfig(ctx, cfg)
}

// checkOutbox returns an error if the database rejects the login or the table. It ignores an
// outage, which the relay logs and retries.
func checkOutbox(ctx context.Context, box *outbox.Outbox, db sqltx.Tx) error {
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	_, err := box.Parked(ctx, db, "", 1)
	rejection, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return nil
	}
	switch rejection.Code {
	case "42P01", "42703": // unknown table or column
		return fmt.Errorf("%w; check --table, or create the tables with `warifu outbox ddl`", err)
	case "28000", "28P01", "3D000", "42501", "42704": // bad user, password, database, privileges or URL parameter
		return err
	}
	return nil
}
