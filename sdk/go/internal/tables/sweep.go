package tables

import (
	"context"
	"time"

	"github.com/warifu/warifu/sdk/go/sqltx"
)

// Key is the Go type of a TEXT or BYTEA primary key.
type Key interface{ string | []byte }

// Sweep deletes one batch of rows older than the given age, and returns how many it deleted.
//
// It runs two statements. scanSQL takes (age, limit) and lists keys, and deleteSQL takes (age,
// keys) and deletes them. A single statement could cause a full table scan: on CockroachDB if it
// used a subquery, and on PostgreSQL if it used a join. SQLite runs only deleteSQL, with (age,
// limit).
func Sweep[K Key](ctx context.Context, db sqltx.Tx, scanSQL, deleteSQL string, age time.Duration, limit int) (int64, error) {
	_, deleted, err := SweepBatch[K](ctx, db, scanSQL, deleteSQL, age, limit)
	return deleted, err
}

// SweepBatch is like [Sweep], but also returns how many rows it found. That is more than
// it deleted if a concurrent sweep deleted some first.
func SweepBatch[K Key](ctx context.Context, db sqltx.Tx, scanSQL, deleteSQL string, age time.Duration, limit int) (found, deleted int64, err error) {
	if db.Dialect() == sqltx.DialectSQLite {
		deleted, err = db.Exec(ctx, deleteSQL, age.Microseconds(), int64(limit))
		return deleted, deleted, err
	}
	var keys []K
	err = Each(ctx, db, scanSQL, []any{age.Microseconds(), int64(limit)}, func(row sqltx.Row) error {
		keys = append(keys, *new(K))
		return row.Scan(&keys[len(keys)-1])
	})
	if err != nil || len(keys) == 0 {
		return 0, 0, err
	}
	deleted, err = db.Exec(ctx, deleteSQL, age.Microseconds(), Array(keys))
	return int64(len(keys)), deleted, err
}
