package peers

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/redis/rueidis"

	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

func TestMain(m *testing.M) { os.Exit(testdb.Run(m)) }

// The baselines are the simple deduplication schemes that the benchmarks compare Warifu with.
func TestRedisBaselineIsDurableAndDeduplicates(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs redis-server")
	}
	ctx := t.Context()
	server, address, err := StartRedis(ctx, t.TempDir())
	check(t, err)
	defer func() { check(t, server.Stop()) }()
	reader, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{address}, ForceSingleClient: true})
	check(t, err)
	defer reader.Close()
	for name, want := range map[string]string{
		"appendonly": "yes", "appendfsync": "always", "save": "", "auto-aof-rewrite-percentage": "0", "bind": "127.0.0.1",
	} {
		if got, err := reader.Do(ctx, reader.B().ConfigGet().Parameter(name).Build()).AsStrMap(); err != nil || got[name] != want {
			t.Errorf("%s is %q, %v; want %q", name, got[name], err, want)
		}
	}

	do, closeDo, err := RedisDo(address)
	check(t, err)
	defer closeDo()
	doTwice(t, do)
	value, err := reader.Do(ctx, reader.B().Get().Key("shop:a").Build()).ToString()
	check(t, err)
	seconds, err := reader.Do(ctx, reader.B().Ttl().Key("shop:a").Build()).AsInt64()
	check(t, err)
	if ttl := time.Duration(seconds) * time.Second; value != "digestresult" || ttl < keyTTL-time.Hour || ttl > keyTTL {
		t.Errorf("the key holds %q for %s, want the digest and the result for about %s", value, ttl, keyTTL)
	}
}

func TestPostgresBaselineDeduplicates(t *testing.T) {
	t.Parallel()
	ctx, url := t.Context(), testdb.Schema(t)
	conn, err := pgx.Connect(ctx, url)
	check(t, err)
	defer func() { check(t, conn.Close(ctx)) }()
	_, err = conn.Exec(ctx, PostgresDoSchema)
	check(t, err)

	do, closeDo, err := PostgresDo(ctx, url, 2)
	check(t, err)
	defer closeDo()
	doTwice(t, do)
	var n int
	err = conn.QueryRow(ctx, "SELECT count(*) FROM plain_events WHERE done AND result = 'result' AND digest = 'digest'").Scan(&n)
	if err != nil || n != 1 {
		t.Errorf("%d completed rows, %v; want 1", n, err)
	}
}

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

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
