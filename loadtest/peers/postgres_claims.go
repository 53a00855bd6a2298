package peers

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/warifu/warifu/loadtest/measure"
)

// PostgresSchema creates the table that [PostgresClaims] writes to.
const PostgresSchema = `CREATE TABLE IF NOT EXISTS events (
  event_key TEXT PRIMARY KEY,
  digest    BYTEA NOT NULL,
  created   TIMESTAMPTZ NOT NULL
)`

const postgresInsert = `INSERT INTO events (event_key, digest, created) VALUES ($1, $2, now()) ON CONFLICT DO NOTHING`

// PostgresClaims returns an operation that inserts one event per transaction, and a function that
// closes the pool. Each caller gets a connection, so that concurrent commits can share a sync.
//
// Deprecated: Use [PostgresDo], which also stores a result.
func PostgresClaims(ctx context.Context, url string, callers int, event func() (key string, digest []byte)) (measure.Op, func(), error) {
	cfg, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, nil, fmt.Errorf("postgres: %w", err)
	}
	cfg.MaxConns, cfg.MinConns = int32(callers), int32(callers) //nolint:gosec // a small count
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return nil, nil, fmt.Errorf("postgres: %w", err)
	}
	return func(ctx context.Context, _ int) (int, error) {
		key, digest := event()
		tag, err := pool.Exec(ctx, postgresInsert, key, digest)
		if err == nil && tag.RowsAffected() != 1 {
			err = errors.New("postgres: a new key already existed")
		}
		return 1, err
	}, pool.Close, nil
}
