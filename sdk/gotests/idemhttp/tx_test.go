package idemhttp_test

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
	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// onEachDatabase runs a test on SQLite and on PostgreSQL, each with a new stock table.
func onEachDatabase(t *testing.T, run func(t *testing.T, db *sql.DB, backend idemhttp.Backend)) {
	t.Helper()
	for _, driver := range []string{"sqlite", "pgx"} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			db, backend := newStockDatabase(t, driver)
			run(t, db, backend)
		})
	}
}

// newStockDatabase returns a database with a stock of 100, and a backend that uses its inbox: a table
// that records each request in the same transaction as its effect.
func newStockDatabase(t *testing.T, driver string) (*sql.DB, idemhttp.Backend) {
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
	in, err := inbox.New(inbox.Config{RedeliveryWindow: 24 * time.Hour})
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
		return db, inboxBackend(in, sqltx.PostgresSQLDB(db, nil))
	}
	return db, inboxBackend(in, sqltx.SQLiteDB(db))
}

func inboxBackend[T any](in *inbox.Inbox, db sqltx.DB[T]) *idemhttp.Transactional[T] {
	return &idemhttp.Transactional[T]{Retention: time.Hour, Apply: func(ctx context.Context, e warifu.Event, run func(context.Context, T) (warifu.Completion, error)) (warifu.Result, error) {
		return inbox.Run(ctx, in, db, e, run)
	}}
}

// execer is the transaction of either database.
type execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

func stockLeft(t *testing.T, db *sql.DB) (quantity int) {
	t.Helper()
	if err := db.QueryRowContext(t.Context(), "SELECT quantity FROM stock").Scan(&quantity); err != nil {
		t.Fatal(err)
	}
	return quantity
}

// takeThreeHandler subtracts 3 from the stock in the request's transaction, and responds with status.
func takeThreeHandler(status *atomic.Int32) *countingHandler {
	return &countingHandler{handle: func(w http.ResponseWriter, r *http.Request) {
		tx, ok := idemhttp.Tx[execer](r.Context())
		if !ok {
			http.Error(w, "no transaction", http.StatusInternalServerError)
			return
		}
		if _, err := tx.ExecContext(r.Context(), "UPDATE stock SET quantity = quantity - 3"); err != nil {
			idemhttp.Fail(r.Context(), err)
		}
		w.WriteHeader(int(status.Load()))
		_, _ = w.Write([]byte("taken"))
	}}
}

func TestEffectAndResponseCommitInOneTransaction(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, testEffectAndResponseCommitTogether)
}

func testEffectAndResponseCommitTogether(t *testing.T, db *sql.DB, backend idemhttp.Backend) {
	t.Helper()
	m := newMiddleware(t, backend, func(c *idemhttp.Config) { c.ResponseBytesMax = 10 })
	var status atomic.Int32
	h := takeThreeHandler(&status)
	for i, c := range []struct {
		path     string
		status   int32
		left     int // the stock after the request
		replayed bool
	}{
		{"/1", 500, 100, false}, // rolled back, so the next try runs
		{"/1", 429, 100, false},
		{"/1", 200, 97, false},
		{"/1", 200, 97, true},
		{"/2", 422, 97, false}, // a stored rejection, with its changes undone
		{"/2", 422, 97, true},
	} {
		status.Store(c.status)
		w := post(m.Wrap(h), c.path, "x")
		wantStatus(t, w, int(c.status))
		wantReplay(t, w, c.replayed)
		if got := stockLeft(t, db); got != c.left || w.Body.String() != "taken" {
			t.Errorf("step %d: %d left, want %d; body %q, want taken", i, got, c.left, w.Body)
		}
	}
	wantProblem(t, post(m.Wrap(h), "/1", "y"), &keyReused)
	if _, ok := idemhttp.Tx[execer](t.Context()); ok {
		t.Error("Tx found a transaction in a context without a request")
	}
	// An oversized response commits with its effect, and is replayed without its body.
	status.Store(200)
	long := &countingHandler{handle: func(w http.ResponseWriter, r *http.Request) {
		takeThreeHandler(&status).handle(w, r)
		_, _ = w.Write(make([]byte, 10))
	}}
	for n := range 2 {
		w := post(m.Wrap(long), "/3", "x")
		wantStatus(t, w, http.StatusOK)
		if got := stockLeft(t, db); got != 94 || (w.Body.Len() == 0) != (n > 0) || (w.Header().Get(headerOmitted) != "") != (n > 0) {
			t.Errorf("request %d: %d left, %d bytes, headers %v; want 94 left and the body omitted only on the replay", n, got, w.Body.Len(), w.Header())
		}
	}
	// A failed statement aborts a PostgreSQL transaction. A 200 is allowed only if the effect committed.
	broken := &countingHandler{handle: func(w http.ResponseWriter, r *http.Request) {
		tx, _ := idemhttp.Tx[execer](r.Context())
		takeThreeHandler(&status).handle(w, r)
		if _, err := tx.ExecContext(r.Context(), "UPDATE nothing SET x = 1"); err == nil {
			t.Error("updating a missing table succeeded")
		}
	}}
	if w := post(m.Wrap(broken), "/4", "x"); w.Code == http.StatusOK && stockLeft(t, db) != 91 {
		t.Errorf("response %d %s with %d left, want 91 left after a 200", w.Code, w.Body, stockLeft(t, db))
	}
}

func TestRejectedWebhookLeavesNoWrites(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, db *sql.DB, backend idemhttp.Backend) {
		t.Helper()
		runs := 0
		receiver := newShopReceiver(t, backend, func(ctx context.Context, _ idemhttp.Delivery) error {
			runs++
			tx, _ := idemhttp.Tx[execer](ctx)
			if _, err := tx.ExecContext(ctx, "UPDATE stock SET quantity = quantity - 3"); err != nil {
				return err
			}
			return warifu.Reject(warifu.Completion{})
		})
		for range 2 {
			wantStatus(t, deliver(receiver, "shop", `{"id":"e"}`), http.StatusOK)
		}
		if got := stockLeft(t, db); got != 100 || runs != 1 {
			t.Errorf("%d left after %d runs, want 100 after 1", got, runs)
		}
	})
}

func TestConcurrentTransactionalRequestsApplyOnce(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, testConcurrentRequestsApplyOnce)
}

func testConcurrentRequestsApplyOnce(t *testing.T, db *sql.DB, backend idemhttp.Backend) {
	t.Helper()
	m := newMiddleware(t, backend, nil)
	var status atomic.Int32
	status.Store(200)
	h := takeThreeHandler(&status)
	var all sync.WaitGroup
	for range 16 {
		all.Go(func() {
			if w := post(m.Wrap(h), "/1", "x"); w.Code != http.StatusOK || w.Body.String() != "taken" {
				t.Errorf("response = %d %s, want 200 taken", w.Code, w.Body)
			}
		})
	}
	all.Wait()
	if got := stockLeft(t, db); got != 97 {
		t.Errorf("%d left, want 97", got)
	}
}

// The handler gets the whole request body and an empty response again. If the first run has
// flushed its response, the connection is aborted instead.
func TestRetriedTransactionRerunsTheHandlerUnlessItFlushed(t *testing.T) {
	t.Parallel()
	errAgain := errors.New("serialization failure")
	for _, flushed := range []bool{false, true} {
		t.Run(fmt.Sprintf("flushed %t", flushed), func(t *testing.T) {
			t.Parallel()
			backend := &idemhttp.Transactional[int]{Apply: func(ctx context.Context, _ warifu.Event, run func(context.Context, int) (warifu.Completion, error)) (warifu.Result, error) {
				_, err := run(ctx, 1)
				if !errors.Is(err, errAgain) {
					t.Errorf("first run = %v, want the serialization failure", err)
				}
				done, err := run(ctx, 2)
				if err != nil {
					return warifu.Result{}, err
				}
				return warifu.Result{Stored: warifu.Stored{Body: done.Body}, Applied: true, Accepted: true}, nil
			}}
			m := newMiddleware(t, backend, nil)
			h := &countingHandler{}
			h.handle = func(w http.ResponseWriter, r *http.Request) {
				n, _ := idemhttp.Tx[int](r.Context())
				body := make([]byte, 1)
				_, _ = r.Body.Read(body)
				w.Header().Set(fmt.Sprintf("X-Run-%d", n), "1")
				_, _ = fmt.Fprintf(w, "run %d of %s", n, body)
				if n == 1 {
					if flushed {
						_ = http.NewResponseController(w).Flush()
					}
					idemhttp.Fail(r.Context(), errAgain)
				}
			}
			if flushed {
				if got := recoverFrom(func() { post(m.Wrap(h), "/1", "x") }); got != any(http.ErrAbortHandler) {
					t.Errorf("panicked with %v, want ErrAbortHandler", got)
				}
				wantRuns(t, h, 1)
				return
			}
			w := post(m.Wrap(h), "/1", "x")
			if w.Body.String() != "run 2 of x" || w.Header().Get("X-Run-1") != "" {
				t.Errorf("headers %v, body %s; want only the second run's response", w.Header(), w.Body)
			}
			wantRuns(t, h, 2)
		})
	}
}
