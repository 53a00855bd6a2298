package inbox_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib" // database/sql on PostgreSQL
	_ "modernc.org/sqlite"             // database/sql on SQLite

	"github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// The databases that the suite runs on, through each driver.
var backends = []string{"pgx", "database/sql", "sqlite"}

// forEachBackend runs a subtest on a new database of each backend.
func forEachBackend(t *testing.T, run func(t *testing.T, s *stockDB)) {
	t.Helper()
	for _, backend := range backends {
		t.Run(backend, func(t *testing.T) {
			t.Parallel()
			run(t, newStockDB(t, backend))
		})
	}
}

// stockDB is a database with an inbox table and a stock table that events change.
type stockDB struct {
	dbLocation
	cfg      inbox.Config
	begin    func(ctx context.Context) (testTx, error)
	pool     sqltx.Tx
	run      func(ctx context.Context, in *inbox.Inbox, e warifu.Event, h handler) (warifu.Result, error)
	runBatch func(ctx context.Context, in *inbox.Inbox, events []warifu.Event, h batchHandler) []warifu.BatchResult
	conn     func(ctx context.Context) (tx sqltx.Tx, release func(), err error)
	sideRow  func(in *inbox.Inbox, id string) sideRow
	close    func()
	observer *stockDB // has separate connections, so it sees only committed data
}

// dbLocation identifies a database. It can be passed to another process.
type dbLocation struct{ Backend, URL string }

type handler func(ctx context.Context, tx sqltx.Tx) (warifu.Completion, error)

type batchHandler func(ctx context.Context, items []warifu.Item, tx sqltx.Tx) error

// testTx is a transaction of any driver.
type testTx struct {
	sqltx.Tx
	commit, rollback func(context.Context) error
}

// newStockDB starts with 100 of "item" and 0 of "snack".
func newStockDB(t testing.TB, backend string) *stockDB {
	t.Helper()
	p := dbLocation{backend, filepath.Join(t.TempDir(), "shop.db")}
	dialect := "sqlite"
	if backend != "sqlite" {
		dialect = "postgres"
		p.URL = testdb.Schema(t)
	}
	s := p.open(t.Context(), t.Fatal)
	t.Cleanup(s.close)
	s.observer = p.open(t.Context(), t.Fatal)
	t.Cleanup(s.observer.close)
	ddl, err := inbox.DDL(dialect, "")
	if err != nil {
		t.Fatal(err)
	}
	s.execScript(t, ddl)
	s.execScript(t, "CREATE TABLE stock (item TEXT PRIMARY KEY, quantity BIGINT NOT NULL); INSERT INTO stock VALUES ('item', 100), ('snack', 0)")
	return s
}

// open creates a new connection pool.
func (p dbLocation) open(ctx context.Context, fatal func(...any)) *stockDB {
	return p.openPool(ctx, 8, fatal)
}

func (p dbLocation) openPool(ctx context.Context, size int, fatal func(...any)) *stockDB {
	s := &stockDB{dbLocation: p, cfg: inbox.Config{RedeliveryWindow: time.Hour, Attempts: 100}}
	switch p.Backend {
	case "pgx":
		pool, err := pgxpool.New(ctx, p.URL+"&pool_max_conns="+strconv.Itoa(size))
		if err != nil {
			fatal(err)
		}
		s.close, s.pool = pool.Close, sqltx.Postgres(pool)
		bind(s, sqltx.PostgresDB(pool))
		s.conn = func(ctx context.Context) (sqltx.Tx, func(), error) {
			conn, err := pool.Acquire(ctx)
			return sqltx.Postgres(conn), conn.Release, err
		}
	case "database/sql":
		db := openSQL("pgx", p.URL, fatal)
		db.SetMaxOpenConns(size)
		s.close, s.pool = func() { _ = db.Close() }, sqltx.PostgresSQL(db)
		bind(s, sqltx.PostgresSQLDB(db, nil))
		s.conn = connOf(db, sqltx.PostgresSQL)
	case "sqlite":
		db := openSQL("sqlite", p.URL+"?_pragma=journal_mode(wal)&_pragma=foreign_keys(1)&_pragma=busy_timeout(2000)", fatal)
		db.SetMaxOpenConns(size)
		s.close, s.pool = func() { _ = db.Close() }, sqltx.SQLite(db)
		bind(s, sqltx.SQLiteDB(db))
		s.conn = connOf(db, sqltx.SQLite)
	default:
		fatal("no backend " + p.Backend)
	}
	return s
}

func openSQL(driver, url string, fatal func(...any)) *sql.DB {
	db, err := sql.Open(driver, url)
	if err != nil {
		fatal(err)
	}
	db.SetMaxOpenConns(8)
	return db
}

func connOf(db *sql.DB, over func(sqltx.SQL) sqltx.Tx) func(context.Context) (sqltx.Tx, func(), error) {
	return func(ctx context.Context) (sqltx.Tx, func(), error) {
		conn, err := db.Conn(ctx)
		return over(conn), func() { _ = conn.Close() }, err
	}
}

// connection returns a connection that is not in a transaction.
func (s *stockDB) connection(t *testing.T) sqltx.Tx {
	t.Helper()
	tx, release, err := s.conn(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(release)
	return tx
}

// bind hides the driver's transaction type, so that one suite serves all drivers.
func bind[T any](s *stockDB, db sqltx.DB[T]) {
	s.begin = func(ctx context.Context) (testTx, error) {
		tx, err := db.Begin(ctx)
		return testTx{tx.Tx, tx.Commit, tx.Rollback}, err
	}
	s.sideRow = func(in *inbox.Inbox, id string) sideRow {
		return consumer.SideRow(in, db, "stock", id)
	}
	s.run = func(ctx context.Context, in *inbox.Inbox, e warifu.Event, h handler) (warifu.Result, error) {
		if h == nil {
			return inbox.Run(ctx, in, db, e, nil)
		}
		return inbox.Run(ctx, in, db, e, func(ctx context.Context, tx T) (warifu.Completion, error) {
			return h(ctx, wrapTx(tx))
		})
	}
	s.runBatch = func(ctx context.Context, in *inbox.Inbox, events []warifu.Event, h batchHandler) []warifu.BatchResult {
		return inbox.RunBatch(ctx, in, db, events, func(ctx context.Context, items []warifu.Item, tx T) error { return h(ctx, items, wrapTx(tx)) })
	}
}

func wrapTx(tx any) sqltx.Tx {
	switch tx := tx.(type) {
	case pgx.Tx:
		return sqltx.Postgres(tx)
	case *sql.Tx:
		return sqltx.PostgresSQL(tx)
	case *sql.Conn:
		return sqltx.SQLite(tx)
	}
	panic(fmt.Sprintf("a transaction of type %T", tx))
}

func (s *stockDB) newInbox(t testing.TB, change func(*inbox.Config)) *inbox.Inbox {
	t.Helper()
	c := s.cfg
	if change != nil {
		change(&c)
	}
	in, err := inbox.New(c)
	if err != nil {
		t.Fatal(err)
	}
	return in
}

// sql writes parameters as the dialect has them.
func (s *stockDB) sql(query string) string {
	if s.Backend == "sqlite" {
		return strings.ReplaceAll(query, "$", "?")
	}
	return query
}

func (s *stockDB) execScript(t testing.TB, text string) {
	t.Helper()
	for statement := range strings.SplitSeq(text, ";") {
		if strings.TrimSpace(statement) == "" {
			continue
		}
		if _, err := s.pool.Exec(t.Context(), statement); err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
	}
}

// event returns a stock change whose digest is the amount.
func event(id string, change int64) warifu.Event {
	return warifu.Event{Consumer: "stock", ID: id, Digests: []warifu.Digest{{Scheme: "plain/change.v1", Value: []byte(strconv.FormatInt(change, 10))}}}
}

var errOutOfStock = errors.New("not enough in stock")

// changeStock applies the effect, and rejects the event if the stock is too low.
// One statement checks and updates, so it is safe at any isolation level.
func (s *stockDB) changeStock(ctx context.Context, tx sqltx.Tx, item string, change int64) (warifu.Completion, error) {
	n, err := tx.Exec(ctx, s.sql("UPDATE stock SET quantity = quantity + $1 WHERE item = $2 AND quantity + $1 >= 0"), change, item)
	switch {
	case err != nil:
		return warifu.Completion{}, err
	case n == 0:
		return warifu.Completion{}, warifu.Reject(warifu.Completion{Body: []byte(errOutOfStock.Error())})
	}
	return warifu.Completion{Body: fmt.Appendf(nil, "changed by %d", change), ContentType: "text/plain", Metadata: map[string]string{"item": item}}, nil
}

// deliver handles one delivery of an event that changes an item's stock.
func (s *stockDB) deliver(ctx context.Context, in *inbox.Inbox, id, item string, change int64) (warifu.Result, error) {
	return s.run(ctx, in, event(id, change), func(ctx context.Context, tx sqltx.Tx) (warifu.Completion, error) {
		return s.changeStock(ctx, tx, item, change)
	})
}

// wantStockAndRecords checks the committed quantity and the number of inbox records.
func (s *stockDB) wantStockAndRecords(t *testing.T, item string, quantity, records int64) {
	t.Helper()
	var q, n int64
	if err := s.observer.pool.QueryRow(t.Context(), s.sql("SELECT quantity FROM stock WHERE item = $1"), item).Scan(&q); err != nil {
		t.Fatal(err)
	}
	if err := s.observer.pool.QueryRow(t.Context(), "SELECT count(*) FROM warifu_inbox").Scan(&n); err != nil {
		t.Fatal(err)
	}
	if q != quantity || n != records {
		t.Errorf("stock = %d of %s with %d inbox records, want %d and %d", q, item, n, quantity, records)
	}
}
