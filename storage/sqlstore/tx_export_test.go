package sqlstore

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// PostgresTx runs fn in one PostgreSQL transaction, without retries.
func PostgresTx(ctx context.Context, conn *pgxpool.Conn, fn func(context.Context, pgx.Tx) error) error {
	return postgresTx(ctx, conn, fn)
}

// Transact runs fn as a multi-statement call on the traffic pool.
func (s *Store) Transact(ctx context.Context, fn func(context.Context, pgx.Tx) error) error {
	return s.transact(ctx, s.traffic, fn)
}
