package tables

import (
	"context"
	"encoding/hex"
	"strings"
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
	rows, err := db.Query(ctx, scanSQL, age.Microseconds(), int64(limit))
	if err != nil {
		return 0, 0, err
	}
	defer rows.Close()
	var keys []K
	for rows.Next() {
		var key K
		if err := rows.Scan(&key); err != nil {
			return 0, 0, err
		}
		keys = append(keys, key)
	}
	rows.Close()
	if err := rows.Err(); err != nil || len(keys) == 0 {
		return 0, 0, err
	}
	deleted, err = db.Exec(ctx, deleteSQL, age.Microseconds(), Array(keys))
	return int64(len(keys)), deleted, err
}

var arrayEscapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// Array returns an array parameter in text form. Not every driver accepts a slice.
func Array[K Key](keys []K) string {
	quoted := make([]string, len(keys))
	for i, key := range keys {
		text := string(key)
		if raw, ok := any(key).([]byte); ok {
			text = `\x` + hex.EncodeToString(raw)
		}
		quoted[i] = `"` + arrayEscapes.Replace(text) + `"`
	}
	return "{" + strings.Join(quoted, ",") + "}"
}
