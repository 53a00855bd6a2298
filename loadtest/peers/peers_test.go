package peers

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/redis/rueidis"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/process"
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
	op, closeOp := RedisClaims(address, 1, sameKey)
	defer func() { check(t, closeOp()) }()
	claimTwice(t, op)
	// doTwice stored its digest and result, and claimTwice only a marker. Both must expire.
	for key, want := range map[string]string{"shop:a": "digestresult", sameKey(): "1"} {
		value, err := reader.Do(ctx, reader.B().Get().Key(key).Build()).ToString()
		check(t, err)
		seconds, err := reader.Do(ctx, reader.B().Ttl().Key(key).Build()).AsInt64()
		check(t, err)
		if ttl := time.Duration(seconds) * time.Second; value != want || ttl < keyTTL-time.Hour || ttl > keyTTL {
			t.Errorf("%s holds %q for %s, want %q for about %s", key, value, ttl, want, keyTTL)
		}
	}
}

func TestRedisClaimsReconnectsAfterAFailedFirstConnection(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs redis-server")
	}
	port, err := process.FreePort(t.Context())
	check(t, err)
	op, closeOp := RedisClaims("127.0.0.1:"+port, 1, sameKey)
	defer func() { check(t, closeOp()) }()
	if _, err := op(t.Context(), 0); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Fatalf("before Redis starts: got %v, want a refused connection", err)
	}

	server, err := process.Start(t.Context(), "redis", t.TempDir(), nil, RedisProgram, "--bind", "127.0.0.1", "--port", port, "--save", "")
	check(t, err)
	defer func() { check(t, server.Stop()) }()
	check(t, server.AwaitTCP(t.Context(), "127.0.0.1:"+port))
	claimTwice(t, op)
}

func TestPostgresBaselineDeduplicates(t *testing.T) {
	t.Parallel()
	ctx, url := t.Context(), testdb.Schema(t)
	conn, err := pgx.Connect(ctx, url)
	check(t, err)
	defer func() { check(t, conn.Close(ctx)) }()
	_, err = conn.Exec(ctx, PostgresDoSchema+";"+PostgresSchema)
	check(t, err)

	do, closeDo, err := PostgresDo(ctx, url, 2)
	check(t, err)
	defer closeDo()
	doTwice(t, do)
	op, closeOp, err := PostgresClaims(ctx, url, 2, func() (string, []byte) { return sameKey(), []byte("digest") })
	check(t, err)
	defer closeOp()
	claimTwice(t, op)
	for _, rows := range []string{"plain_events WHERE done AND result = 'result' AND", "events WHERE"} {
		var n int
		if err := conn.QueryRow(ctx, "SELECT count(*) FROM "+rows+" digest = 'digest'").Scan(&n); err != nil || n != 1 {
			t.Errorf("%s: %d rows, %v; want 1", rows, n, err)
		}
	}
}

func TestNATSBaselineDeduplicates(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs nats-server")
	}
	ctx := t.Context()
	root, err := filepath.Abs("../..")
	check(t, err)
	if out, err := exec.CommandContext(ctx, filepath.Join(root, ".ci/brokers"), "nats").CombinedOutput(); err != nil {
		t.Fatalf("install nats-server: %v\n%s", err, out)
	}
	// NATSProgram would compile the server, which takes a minute. A fake go command gives it the
	// broker tests' copy instead.
	bin := t.TempDir()
	check(t, os.WriteFile(filepath.Join(bin, "go"), []byte("#!/bin/sh\nexec cp \"$NATS_SERVER\" \"$GOBIN\"\n"), 0o700))
	t.Setenv("NATS_SERVER", filepath.Join(root, ".tools/brokers/nats/nats-server"))
	t.Setenv("PATH", bin+string(os.PathListSeparator)+os.Getenv("PATH"))
	program, err := NATSProgram(ctx, t.TempDir())
	check(t, err)

	server, address, err := StartNATS(ctx, program, t.TempDir())
	check(t, err)
	defer func() { check(t, server.Stop()) }()
	op, closeOp, err := NATSClaims(ctx, address, sameKey)
	check(t, err)
	defer func() { check(t, closeOp()) }()
	claimTwice(t, op)
}

func sameKey() string { return "event-1" }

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

// claimTwice checks that only the first of two claims of one key succeeds.
func claimTwice(t *testing.T, op measure.Op) {
	t.Helper()
	if n, err := op(t.Context(), 0); n != 1 || err != nil {
		t.Fatalf("first claim of a key = %d, %v; want 1 and no error", n, err)
	}
	if _, err := op(t.Context(), 0); err == nil {
		t.Error("a repeated key was claimed again")
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
