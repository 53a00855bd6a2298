package outbox_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// The pools default to SERIALIZABLE, as they do on CockroachDB.
func TestRelayReadsAtReadCommitted(t *testing.T) {
	t.Parallel()
	w := openPgx(t)
	var schema string
	mustSucceed(t, w.pool.QueryRow(t.Context(), "SELECT current_schema()").Scan(&schema))
	pool, err := pgxpool.New(context.Background(), testdb.Shared(t).URL()+"&default_transaction_isolation=serializable&search_path="+schema)
	mustSucceed(t, err)
	t.Cleanup(pool.Close)
	db := stdlib.OpenDBFromPool(pool)
	t.Cleanup(func() { _ = db.Close() })
	// Every statement reads the clock, which divides by zero at any other level.
	strict := outbox.NewWithClocks("box", "(SELECT at / (current_setting('transaction_isolation') = 'read committed')::INT FROM test_clock)", "")
	for name, over := range map[string]sqltx.Tx{"pgx": sqltx.Postgres(pool), "database/sql": sqltx.PostgresSQL(db)} {
		w.write(t, outbox.Event{ID: name, Key: "k"})
		if b, err := strict.Backlog(t.Context(), over); err != nil || b.Waiting != 1 {
			t.Errorf("%s: backlog = %+v, %v, want 1 waiting", name, b, err)
		}
		var s fakeBroker
		drain(t, w.newRelay(t, &s, func(c *outbox.RelayConfig) { c.Outbox, c.DB = strict, over }))
		s.wantPublished(t, name)
	}
}

func TestSweepHandlesKeysWithArraySyntaxCharacters(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testOutbox) {
		t.Helper()
		names := []string{"NULL", `a"b`, `c\`, "{d,e}", " é '"}
		for _, name := range names {
			w.write(t, outbox.Event{ID: name, Key: name})
		}
		drain(t, w.newRelay(t, &fakeBroker{}))
		w.advance(t, time.Hour)
		if n, err := w.box.Sweep(t.Context(), w.pool, time.Minute, 100); err != nil || n != int64(2*len(names)) {
			t.Errorf("swept %d, %v, want 5 events and 5 keys", n, err)
		}
	})
}
