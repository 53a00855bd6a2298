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
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/internal/attempts"
	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// The databases that the suite runs on, through each driver.
var backends = []string{"pgx", "database/sql", "sqlite"}

// each runs a case on all of them, with a shop of its own.
func each(t *testing.T, run func(t *testing.T, s *shop)) {
	t.Helper()
	for _, backend := range backends {
		t.Run(backend, func(t *testing.T) {
			t.Parallel()
			run(t, newShop(t, backend))
		})
	}
}

// shop is a stock whose changes are events.
type shop struct {
	place
	cfg   inbox.Config
	begin func(ctx context.Context) (begun, error)
	read  sqltx.Tx // a pool
	run   func(ctx context.Context, in *inbox.Inbox, e warifu.Event, h handler) (warifu.Result, error)
	conn  func(ctx context.Context) (tx sqltx.Tx, giveBack func(), err error)
	count func(ctx context.Context, in *inbox.Inbox, id string, delta int) (int, error)
	close func()
	other *shop // with connections of its own, to look from outside
}

// place is where a shop is, for other processes too.
type place struct{ Backend, URL string }

type handler func(ctx context.Context, tx sqltx.Tx) (warifu.Completion, error)

// begun is a transaction without its type.
type begun struct {
	sqltx.Tx
	commit, rollback func(context.Context) error
}

// newShop has 100 pieces of "item" and none of "snack".
func newShop(t testing.TB, backend string) *shop {
	t.Helper()
	p := place{backend, filepath.Join(t.TempDir(), "shop.db")}
	dialect := "sqlite"
	if backend != "sqlite" {
		dialect = "postgres"
		p.URL = testdb.Schema(t)
	}
	s := p.open(t.Context(), t.Fatal)
	t.Cleanup(s.close)
	s.other = p.open(t.Context(), t.Fatal)
	t.Cleanup(s.other.close)
	ddl, err := inbox.DDL(dialect, "")
	if err != nil {
		t.Fatal(err)
	}
	s.script(t, ddl)
	s.script(t, "CREATE TABLE stock (item TEXT PRIMARY KEY, quantity BIGINT NOT NULL); INSERT INTO stock VALUES ('item', 100), ('snack', 0)")
	return s
}

// open connects; every call has connections of its own.
func (p place) open(ctx context.Context, fatal func(...any)) *shop { return p.openPool(ctx, 8, fatal) }

func (p place) openPool(ctx context.Context, size int, fatal func(...any)) *shop {
	s := &shop{place: p, cfg: inbox.Config{RedeliveryWindow: time.Hour, Attempts: 100}}
	switch p.Backend {
	case "pgx":
		pool, err := pgxpool.New(ctx, p.URL+"&pool_max_conns="+strconv.Itoa(size))
		if err != nil {
			fatal(err)
		}
		s.close, s.read = pool.Close, sqltx.Postgres(pool)
		bind(s, sqltx.PostgresDB(pool))
		s.conn = func(ctx context.Context) (sqltx.Tx, func(), error) {
			conn, err := pool.Acquire(ctx)
			return sqltx.Postgres(conn), conn.Release, err
		}
	case "database/sql":
		db := openSQL("pgx", p.URL, fatal)
		db.SetMaxOpenConns(size)
		s.close, s.read = func() { _ = db.Close() }, sqltx.PostgresSQL(db)
		bind(s, sqltx.PostgresSQLDB(db, nil))
		s.conn = connOf(db, sqltx.PostgresSQL)
	case "sqlite":
		db := openSQL("sqlite", p.URL+"?_pragma=journal_mode(wal)&_pragma=busy_timeout(2000)", fatal)
		db.SetMaxOpenConns(size)
		s.close, s.read = func() { _ = db.Close() }, sqltx.SQLite(db)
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

// connection is one that is in no transaction.
func (s *shop) connection(t *testing.T) sqltx.Tx {
	t.Helper()
	tx, giveBack, err := s.conn(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(giveBack)
	return tx
}

// bind forgets the type of the transactions, as the suite is one for all.
func bind[T any](s *shop, db sqltx.DB[T]) {
	s.begin = func(ctx context.Context) (begun, error) {
		tx, err := db.Begin(ctx)
		return begun{tx.Tx, tx.Commit, tx.Rollback}, err
	}
	s.count = func(ctx context.Context, in *inbox.Inbox, id string, delta int) (int, error) {
		return attempts.Add(ctx, in, db, "stock", id, delta)
	}
	s.run = func(ctx context.Context, in *inbox.Inbox, e warifu.Event, h handler) (warifu.Result, error) {
		if h == nil {
			return inbox.Run(ctx, in, db, e, nil)
		}
		return inbox.Run(ctx, in, db, e, func(ctx context.Context, tx T) (warifu.Completion, error) {
			switch tx := any(tx).(type) {
			case pgx.Tx:
				return h(ctx, sqltx.Postgres(tx))
			case *sql.Tx:
				return h(ctx, sqltx.PostgresSQL(tx))
			case *sql.Conn:
				return h(ctx, sqltx.SQLite(tx))
			}
			return warifu.Completion{}, fmt.Errorf("a transaction of type %T", tx)
		})
	}
}

func (s *shop) inbox(t testing.TB, change func(*inbox.Config)) *inbox.Inbox {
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
func (s *shop) sql(query string) string {
	if s.Backend == "sqlite" {
		return strings.ReplaceAll(query, "$", "?")
	}
	return query
}

func (s *shop) script(t testing.TB, text string) {
	t.Helper()
	for statement := range strings.SplitSeq(text, ";") {
		if strings.TrimSpace(statement) == "" {
			continue
		}
		if _, err := s.read.Exec(t.Context(), statement); err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
	}
}

// event is a change of the stock; its content is the change.
func event(id string, change int64) warifu.Event {
	return warifu.Event{Consumer: "stock", ID: id, Digests: []warifu.Digest{{Scheme: "plain/change.v1", Value: []byte(strconv.FormatInt(change, 10))}}}
}

var errShort = errors.New("not enough in stock")

// change makes the effect, and rejects what is not in stock. Once it has read the
// stock nobody else may change it, as the level of isolation would otherwise allow.
func (s *shop) change(ctx context.Context, tx sqltx.Tx, item string, change int64) (warifu.Completion, error) {
	n, err := tx.Exec(ctx, s.sql("UPDATE stock SET quantity = quantity + $1 WHERE item = $2 AND quantity + $1 >= 0"), change, item)
	switch {
	case err != nil:
		return warifu.Completion{}, err
	case n == 0:
		return warifu.Completion{}, warifu.Reject(warifu.Completion{Body: []byte(errShort.Error())})
	}
	return warifu.Completion{Body: fmt.Appendf(nil, "changed by %d", change), ContentType: "text/plain", Metadata: map[string]string{"item": item}}, nil
}

// deliver is what the consumer of a broker does with a message.
func (s *shop) deliver(ctx context.Context, in *inbox.Inbox, id, item string, change int64) (warifu.Result, error) {
	return s.run(ctx, in, event(id, change), func(ctx context.Context, tx sqltx.Tx) (warifu.Completion, error) {
		return s.change(ctx, tx, item, change)
	})
}

// want reads the state through connections that nothing else has used.
func (s *shop) want(t *testing.T, item string, quantity, records int64) {
	t.Helper()
	var q, n int64
	if err := s.other.read.QueryRow(t.Context(), s.sql("SELECT quantity FROM stock WHERE item = $1"), item).Scan(&q); err != nil {
		t.Fatal(err)
	}
	if err := s.other.read.QueryRow(t.Context(), "SELECT count(*) FROM warifu_inbox").Scan(&n); err != nil {
		t.Fatal(err)
	}
	if q != quantity || n != records {
		t.Errorf("%d of %s and %d records, wanted %d and %d", q, item, n, quantity, records)
	}
}
