package peers

import (
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/redis/go-redis/v9"

	"github.com/warifu/warifu/storage/sqlstore/pgtest"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// doTwice checks that only the first of two deliveries runs its handler.
func doTwice(t *testing.T, do Do) {
	t.Helper()
	runs := 0
	for _, want := range []error{nil, ErrSeen} {
		err := do(t.Context(), "shop", "a", []byte("digest"), func() []byte { runs++; return []byte("result") })
		if !errors.Is(err, want) || runs != 1 {
			t.Fatalf("%d runs and error %v, want 1 and %v", runs, err, want)
		}
	}
}

func TestRedisDo(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs redis-server")
	}
	server, address, err := StartRedis(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer server.Stop() //nolint:errcheck // the test's context ends it too
	do, end, err := RedisDo(address)
	if err != nil {
		t.Fatal(err)
	}
	defer end()
	doTwice(t, do)
	reader := redis.NewClient(&redis.Options{Addr: address})
	defer reader.Close() //nolint:errcheck // only read
	value, ttl := reader.Get(t.Context(), "shop:a").Val(), reader.TTL(t.Context(), "shop:a").Val()
	if value != "digestresult" || ttl < keyTTL-time.Hour {
		t.Errorf("stored %q for %s", value, ttl)
	}
}

func TestPostgresDo(t *testing.T) {
	t.Parallel()
	ctx, url := t.Context(), testdb.Private(t, pgtest.Config{}).URL()
	conn, err := pgx.Connect(ctx, url)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(ctx) //nolint:errcheck // the server ends next
	if _, err := conn.Exec(ctx, PostgresDoSchema); err != nil {
		t.Fatal(err)
	}
	do, end, err := PostgresDo(ctx, url, 2)
	if err != nil {
		t.Fatal(err)
	}
	defer end()
	doTwice(t, do)
	var rows int
	err = conn.QueryRow(ctx, `SELECT count(*) FROM plain_events WHERE done AND digest = 'digest' AND result = 'result'`).Scan(&rows)
	if err != nil || rows != 1 {
		t.Errorf("%d completed rows, %v", rows, err)
	}
}
