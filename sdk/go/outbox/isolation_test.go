package outbox

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// TestRelayReadsAtReadCommitted uses pools that default to SERIALIZABLE, as they do
// on CockroachDB.
func TestRelayReadsAtReadCommitted(t *testing.T) {
	t.Parallel()
	w := openPgx(t)
	var schema string
	mustNil(t, w.pool.QueryRow(t.Context(), "SELECT current_schema()").Scan(&schema))
	pool, err := pgxpool.New(context.Background(), testdb.Shared(t).URL()+"&default_transaction_isolation=serializable&search_path="+schema)
	mustNil(t, err)
	t.Cleanup(pool.Close)
	db := stdlib.OpenDBFromPool(pool)
	t.Cleanup(func() { _ = db.Close() })
	// Every statement reads the clock, which divides by zero at any other level.
	strict := newWithClocks("box", "(SELECT at / (current_setting('transaction_isolation') = 'read committed')::INT FROM test_clock)", "")
	for name, over := range map[string]sqltx.Tx{"pgx": sqltx.Postgres(pool), "database/sql": sqltx.PostgresSQL(db)} {
		w.write(t, Event{ID: name, Key: "k"})
		if b, err := strict.Backlog(t.Context(), over); err != nil || b.Waiting != 1 {
			t.Errorf("%s: %+v, %v", name, b, err)
		}
		var s sink
		drain(t, w.relay(t, &s, func(c *RelayConfig) { c.Outbox, c.DB = strict, over }))
		s.want(t, name)
	}
}

func TestSweepQuotesKeys(t *testing.T) {
	t.Parallel()
	backends(t, func(t *testing.T, w *world) {
		t.Helper()
		names := []string{"NULL", `a"b`, `c\`, "{d,e}", " é '"}
		for _, name := range names {
			w.write(t, Event{ID: name, Key: name})
		}
		drain(t, w.relay(t, &sink{}))
		w.advance(t, time.Hour)
		if n, err := w.box.Sweep(t.Context(), w.pool, time.Minute, 100); err != nil || n != int64(2*len(names)) {
			t.Errorf("%d, %v", n, err)
		}
	})
}
