package outbox_test

import (
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "modernc.org/sqlite"

	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

func TestMain(m *testing.M) { os.Exit(testdb.Run(m)) }

func soak() bool { return os.Getenv("WARIFU_SOAK") != "" }

func mustSucceed(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// testOutbox is an outbox in a database whose clock only the test moves. The clock
// starts one second after the epoch.
type testOutbox struct {
	box   *outbox.Outbox
	pool  sqltx.Tx
	begin func(t testing.TB) (tx sqltx.Tx, commit, rollback func())
	wrap  func(sqltx.SQL) sqltx.Tx // wraps a connection in the database's dialect
	db    *sql.DB
}

const clockTable = "(SELECT at FROM test_clock)"

// The values of the outbox table's state column.
const (
	stateWaiting = 0
	stateSent    = 1
	stateParked  = 2
)

// forEachBackend runs a subtest on each database and driver.
func forEachBackend(t *testing.T, test func(t *testing.T, w *testOutbox)) {
	t.Helper()
	for name, open := range map[string]func(testing.TB) *testOutbox{"pgx": openPgx, "postgres": openPostgres, "sqlite": openSQLite} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, open(t))
		})
	}
}

func openSQLite(t testing.TB) *testOutbox {
	t.Helper()
	db, err := sql.Open("sqlite", filepath.Join(t.TempDir(), "box.db")+"?_pragma=busy_timeout(5000)&_pragma=journal_mode(WAL)&_pragma=synchronous(OFF)&_txlock=immediate")
	mustSucceed(t, err)
	w := &testOutbox{db: db, pool: sqltx.SQLite(db), wrap: sqltx.SQLite}
	w.initSQL(t)
	return w
}

func openPostgres(t testing.TB) *testOutbox {
	t.Helper()
	url := testdb.Schema(t)
	db, err := sql.Open("pgx", url)
	mustSucceed(t, err)
	w := &testOutbox{db: db, pool: sqltx.PostgresSQL(db), wrap: sqltx.PostgresSQL}
	w.initSQL(t)
	return w
}

// initSQL finishes the setup for a *sql.DB.
func (w *testOutbox) initSQL(t testing.TB) {
	t.Helper()
	t.Cleanup(func() { mustSucceed(t, w.db.Close()) })
	w.begin = func(t testing.TB) (sqltx.Tx, func(), func()) {
		t.Helper()
		tx, err := w.db.BeginTx(context.Background(), nil)
		mustSucceed(t, err)
		return w.wrap(tx), func() { mustSucceed(t, tx.Commit()) }, func() { mustSucceed(t, tx.Rollback()) }
	}
	w.create(t)
}

func openPgx(t testing.TB) *testOutbox {
	t.Helper()
	url := testdb.Schema(t)
	pool, err := pgxpool.New(t.Context(), url)
	mustSucceed(t, err)
	t.Cleanup(pool.Close)
	w := &testOutbox{pool: sqltx.Postgres(pool)}
	w.begin = func(t testing.TB) (sqltx.Tx, func(), func()) {
		t.Helper()
		tx, err := pool.Begin(context.Background())
		mustSucceed(t, err)
		return sqltx.Postgres(tx), func() { mustSucceed(t, tx.Commit(context.Background())) }, func() { mustSucceed(t, tx.Rollback(context.Background())) }
	}
	w.create(t)
	return w
}

func (w *testOutbox) create(t testing.TB) {
	t.Helper()
	ddl, err := outbox.DDL(w.pool.Dialect().String(), "box")
	mustSucceed(t, err)
	for _, s := range []string{ddl, ddl, "CREATE TABLE test_clock (at INT8)", "INSERT INTO test_clock VALUES (1000000)"} { // the DDL must be idempotent
		w.exec(t, s)
	}
	w.box = outbox.NewWithClocks("box", clockTable, clockTable)
}

func (w *testOutbox) exec(t testing.TB, statement string, args ...any) {
	t.Helper()
	if _, err := w.pool.Exec(context.Background(), statement, args...); err != nil {
		t.Fatalf("%s: %v", statement, err)
	}
}

func (w *testOutbox) advance(t testing.TB, d time.Duration) {
	t.Helper()
	w.exec(t, fmt.Sprintf("UPDATE test_clock SET at = at + %d", d.Microseconds()))
}

// write commits events.
func (w *testOutbox) write(t testing.TB, events ...outbox.Event) {
	t.Helper()
	tx, commit, _ := w.begin(t)
	_, err := w.box.Write(t.Context(), tx, events...)
	mustSucceed(t, err)
	commit()
}

func (w *testOutbox) newRelay(t testing.TB, p outbox.Publisher, change ...func(*outbox.RelayConfig)) *outbox.Relay {
	t.Helper()
	cfg := outbox.RelayConfig{Outbox: w.box, DB: w.pool, Publisher: p, Logger: slog.New(slog.DiscardHandler)}
	for _, c := range change {
		c(&cfg)
	}
	r, err := outbox.NewRelay(cfg)
	mustSucceed(t, err)
	outbox.CheckIndex(r, t.Context())
	return r
}

// drain runs rounds until the relay is idle, or has found every slot (partition of the
// keys) blocked.
func drain(t testing.TB, r *outbox.Relay) {
	t.Helper()
	outbox.ResetBlockedSlots(r)
	for futile := 0; futile < outbox.RoundsPerPass; {
		outcome, err := outbox.Round(r, t.Context())
		mustSucceed(t, err)
		switch outcome {
		case outbox.RoundIdle:
			return
		case outbox.RoundBlocked:
			futile++
		case outbox.RoundProgressed:
			futile = 0
		}
	}
}

// fakeBroker records messages, and fails the IDs that the test has set an error for.
type fakeBroker struct {
	mu struct {
		sync.Mutex
		got  []outbox.Message
		fail map[string]error // by ID
	}
}

func (s *fakeBroker) Publish(_ context.Context, messages []outbox.Message) []error {
	s.mu.Lock()
	defer s.mu.Unlock()
	errs := make([]error, len(messages))
	for i, m := range messages {
		if errs[i] = s.mu.fail[m.ID]; errs[i] == nil {
			s.mu.got = append(s.mu.got, m)
		}
	}
	return errs
}

func (s *fakeBroker) fail(id string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.fail == nil {
		s.mu.fail = map[string]error{}
	}
	s.mu.fail[id] = err
}

func (s *fakeBroker) ids() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var ids []string
	for _, m := range s.mu.got {
		ids = append(ids, m.ID)
	}
	return ids
}

func (s *fakeBroker) wantPublished(t *testing.T, ids ...string) {
	t.Helper()
	if got := s.ids(); !slices.Equal(got, ids) {
		t.Errorf("published %q, want %q", got, ids)
	}
}
