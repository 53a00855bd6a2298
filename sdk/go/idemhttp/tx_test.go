package idemhttp

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib" // database/sql on PostgreSQL
	_ "modernc.org/sqlite"             // database/sql on SQLite

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// onEach runs a case on every database, with a stock of its own.
func onEach(t *testing.T, run func(t *testing.T, db *sql.DB, backend Backend)) {
	t.Helper()
	for _, driver := range []string{"sqlite", "pgx"} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			db, backend := stocked(t, driver)
			run(t, db, backend)
		})
	}
}

// stocked is a database with 100 snacks, and a backend over its inbox.
func stocked(t *testing.T, driver string) (*sql.DB, Backend) {
	t.Helper()
	dialect, url := "sqlite", filepath.Join(t.TempDir(), "stock.db")+"?_pragma=busy_timeout(10000)"
	if driver == "pgx" {
		dialect, url = "postgres", testdb.Schema(t)
	}
	db, err := sql.Open(driver, url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	in, err := inbox.New(inbox.Config{RedeliveryWindow: 24 * time.Hour, UndoRejected: true})
	if err != nil {
		t.Fatal(err)
	}
	ddl, err := inbox.DDL(dialect, "")
	if err != nil {
		t.Fatal(err)
	}
	for _, statement := range []string{ddl, "CREATE TABLE stock (quantity INTEGER)", "INSERT INTO stock VALUES (100)"} {
		if _, err := db.ExecContext(t.Context(), statement); err != nil {
			t.Fatal(err)
		}
	}
	if driver == "pgx" {
		return db, inboxed(in, sqltx.PostgresSQLDB(db, nil))
	}
	return db, inboxed(in, sqltx.SQLiteDB(db))
}

func inboxed[T any](in *inbox.Inbox, db sqltx.DB[T]) *Transactional[T] {
	return &Transactional[T]{Retention: time.Hour, Apply: func(ctx context.Context, e warifu.Event, run func(context.Context, T) (warifu.Completion, error)) (warifu.Result, error) {
		return inbox.Run(ctx, in, db, e, run)
	}}
}

// execer is the transaction of either database.
type execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

func left100(t *testing.T, db *sql.DB) (quantity int) {
	t.Helper()
	if err := db.QueryRowContext(t.Context(), "SELECT quantity FROM stock").Scan(&quantity); err != nil {
		t.Fatal(err)
	}
	return quantity
}

// takes three snacks and answers with a status.
func takes(status *atomic.Int32) *counted {
	return &counted{handle: func(w http.ResponseWriter, r *http.Request) {
		tx, ok := Tx[execer](r.Context())
		if !ok {
			http.Error(w, "no transaction", http.StatusInternalServerError)
			return
		}
		if _, err := tx.ExecContext(r.Context(), "UPDATE stock SET quantity = quantity - 3"); err != nil {
			Fail(r.Context(), err)
		}
		w.WriteHeader(int(status.Load()))
		_, _ = w.Write([]byte("taken"))
	}}
}

// Complaint 25: effect and response are one transaction.
func TestOverTheHandlersOwnDatabase(t *testing.T) {
	t.Parallel()
	onEach(t, testOverDatabase)
}

func testOverDatabase(t *testing.T, db *sql.DB, backend Backend) {
	t.Helper()
	m := over(t, backend, func(c *Config) { c.ResponseBytesMax = 10 })
	var status atomic.Int32
	h := takes(&status)
	for i, c := range []struct {
		path     string
		status   int32
		left     int
		replayed bool
	}{
		{"/1", 500, 100, false}, // rolled back, so the next try runs
		{"/1", 429, 100, false},
		{"/1", 200, 97, false},
		{"/1", 200, 97, true},
		{"/2", 422, 97, false}, // refused for good, its changes undone
		{"/2", 422, 97, true},
	} {
		status.Store(c.status)
		w := post(m.Wrap(h), c.path, "x")
		wantStatus(t, w, int(c.status))
		wantReplay(t, w, c.replayed)
		if got := left100(t, db); got != c.left || w.Body.String() != "taken" {
			t.Errorf("%d: %d left, want %d; %s", i, got, c.left, w.Body)
		}
	}
	wantProblem(t, post(m.Wrap(h), "/1", "y"), &keyReused)
	if _, ok := Tx[execer](t.Context()); ok {
		t.Error("a transaction from nowhere")
	}
	// A response that is not kept is stored without its body, with its effect.
	status.Store(200)
	long := &counted{handle: func(w http.ResponseWriter, r *http.Request) {
		takes(&status).handle(w, r)
		_, _ = w.Write(make([]byte, 10))
	}}
	for n := range 2 {
		w := post(m.Wrap(long), "/3", "x")
		wantStatus(t, w, http.StatusOK)
		if got := left100(t, db); got != 94 || (w.Body.Len() == 0) != (n > 0) || (w.Header().Get(headerOmitted) != "") != (n > 0) {
			t.Errorf("%d: %d left, %d bytes, %v", n, got, w.Body.Len(), w.Header())
		}
	}
	// What broke the transaction is no success, though the handler says so.
	broken := &counted{handle: func(w http.ResponseWriter, r *http.Request) {
		tx, _ := Tx[execer](r.Context())
		takes(&status).handle(w, r)
		if _, err := tx.ExecContext(r.Context(), "UPDATE nothing SET x = 1"); err == nil {
			t.Error("there is a table")
		}
	}}
	if w := post(m.Wrap(broken), "/4", "x"); w.Code == http.StatusOK && left100(t, db) != 91 {
		t.Errorf("%d %s, and %d left", w.Code, w.Body, left100(t, db))
	}
}

func TestManyAtOnceOverADatabase(t *testing.T) {
	t.Parallel()
	onEach(t, testManyAtOnce)
}

func testManyAtOnce(t *testing.T, db *sql.DB, backend Backend) {
	t.Helper()
	m := over(t, backend, nil)
	var status atomic.Int32
	status.Store(200)
	h := takes(&status)
	var all sync.WaitGroup
	for range 16 {
		all.Go(func() {
			if w := post(m.Wrap(h), "/1", "x"); w.Code != http.StatusOK || w.Body.String() != "taken" {
				t.Errorf("%d %s", w.Code, w.Body)
			}
		})
	}
	all.Wait()
	if got := left100(t, db); got != 97 {
		t.Errorf("%d left", got)
	}
}

// A transaction that is run again has its handler run again, with the whole body
// and a fresh response; one that was flushed cannot be.
func TestTransactionsThatAreRepeated(t *testing.T) {
	t.Parallel()
	errAgain := errors.New("serialization failure")
	for _, flushed := range []bool{false, true} {
		t.Run(fmt.Sprintf("flushed %t", flushed), func(t *testing.T) {
			t.Parallel()
			backend := &Transactional[int]{Apply: func(ctx context.Context, _ warifu.Event, run func(context.Context, int) (warifu.Completion, error)) (warifu.Result, error) {
				_, err := run(ctx, 1)
				if !errors.Is(err, errAgain) {
					t.Errorf("the first run: %v", err)
				}
				done, err := run(ctx, 2)
				if err != nil {
					return warifu.Result{}, err
				}
				return warifu.Result{Stored: warifu.Stored{Body: done.Body}, Applied: true, Accepted: true}, nil
			}}
			m := over(t, backend, nil)
			h := &counted{}
			h.handle = func(w http.ResponseWriter, r *http.Request) {
				n, _ := Tx[int](r.Context())
				body := make([]byte, 1)
				_, _ = r.Body.Read(body)
				w.Header().Set(fmt.Sprintf("X-Run-%d", n), "1")
				_, _ = fmt.Fprintf(w, "run %d of %s", n, body)
				if n == 1 {
					if flushed {
						_ = http.NewResponseController(w).Flush()
					}
					Fail(r.Context(), errAgain)
				}
			}
			if flushed {
				if got := panics(func() { post(m.Wrap(h), "/1", "x") }); got != any(http.ErrAbortHandler) {
					t.Errorf("%v, want the response cut off", got)
				}
				wantRuns(t, h, 1)
				return
			}
			w := post(m.Wrap(h), "/1", "x")
			if w.Body.String() != "run 2 of x" || w.Header().Get("X-Run-1") != "" {
				t.Errorf("%v %s", w.Header(), w.Body)
			}
			wantRuns(t, h, 2)
		})
	}
}
