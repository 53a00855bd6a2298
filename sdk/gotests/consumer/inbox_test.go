package consumer_test

import (
	"context"
	"database/sql"
	"errors"
	"path/filepath"
	"testing"
	"time"

	_ "modernc.org/sqlite"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// An inbox is a table that records each event in the same transaction as its effect.

// A missing table or connection pauses the loop. A failed commit and a mismatch are dead-lettered.
func TestInboxAppliesOnceAndPausesWhileItsDatabaseIsUnusable(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		must := func(_ any, err error) {
			r.Helper()
			if err != nil {
				r.Fatal(err)
			}
		}
		db, err := sql.Open("sqlite", filepath.Join(r.TempDir(), "inbox.db")+"?_pragma=foreign_keys(1)&_pragma=synchronous(0)")
		must(db, err)
		r.Cleanup(func() { must(nil, db.Close()) })
		db.SetMaxOpenConns(1)
		must(db.Exec(`CREATE TABLE items (id TEXT PRIMARY KEY); INSERT INTO items VALUES ('a');
			CREATE TABLE effects (id TEXT REFERENCES items DEFERRABLE INITIALLY DEFERRED)`))
		in, err := inbox.New(inbox.Config{RedeliveryWindow: time.Hour})
		must(in, err)
		r.cfg.Handler = consumer.Inbox(in, sqltx.SQLiteDB(db), func(ctx context.Context, m *consumer.Message, tx *sql.Conn) (warifu.Completion, error) {
			_, err := tx.ExecContext(ctx, "INSERT INTO effects VALUES (?)", m.ID)
			return warifu.Completion{}, err
		})
		r.cfg.HandlerTimeout, r.cfg.MaxAttempts = time.Second, 5
		// Only "a" satisfies the deferred foreign key. The inbox's table does not exist yet.
		r.send("a", "a", "fails at commit")
		r.start()
		elapse(time.Minute)
		if s := r.broker.state(); s.acked != 0 {
			r.Fatalf("%d messages were acknowledged without an inbox table", s.acked)
		}

		ddl, err := inbox.DDL("sqlite", "")
		must(ddl, err)
		must(db.Exec(ddl))
		elapse(time.Minute)
		r.broker.source <- consumer.Message{ID: "a", Body: []byte("different")}
		elapse(time.Minute)
		r.wantDeliveredAckedReleased(4, 4, 0, consumer.ReasonHandlerFailed, consumer.ReasonMismatch)
		var effects int
		if err := db.QueryRow("SELECT count(*) FROM effects").Scan(&effects); err != nil || effects != 1 {
			r.Errorf("%d effects, %v; want 1", effects, err)
		}
		if r.countLogLines("runs alone") > 0 {
			r.Error("a duplicate counted as a crash")
		}

		// The test takes the pool's only connection.
		taken, err := db.Conn(r.Context())
		must(taken, err)
		r.send("gets no connection")
		elapse(20 * time.Second)
		if s := r.consumer.Stats(); s.Paused != 1 {
			r.Errorf("stats = %+v, want 1 message paused without a connection", s)
		}
		must(nil, taken.Close())
	})
}

// testInbox is an inbox on SQLite, in memory.
type testInbox struct {
	*inbox.Inbox
	db   sqltx.DB[*sql.Conn]
	pool *sql.DB
}

func newTestInbox(t *testing.T) *testInbox {
	t.Helper()
	db, err := sql.Open("sqlite", ":memory:")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	db.SetMaxOpenConns(1)
	in, errNew := inbox.New(inbox.Config{RedeliveryWindow: time.Hour})
	ddl, errDDL := inbox.DDL("sqlite", "")
	_, err = db.Exec(ddl)
	if err := errors.Join(errNew, errDDL, err); err != nil {
		t.Fatal(err)
	}
	return &testInbox{in, sqltx.SQLiteDB(db), db}
}

// useInbox replaces the Service handler.
func (r *loopTest) useInbox() {
	r.inbox = newTestInbox(r.T)
	r.cfg.Handler = consumer.Inbox(r.inbox.Inbox, r.inbox.db, func(ctx context.Context, m *consumer.Message, _ *sql.Conn) (warifu.Completion, error) {
		return r.handle(ctx, m, warifu.Grant{})
	})
}

// runWithEachHandler runs test with a Service handler and with an inbox.
func runWithEachHandler(t *testing.T, test func(*loopTest)) {
	t.Helper()
	t.Parallel()
	t.Run("service", func(t *testing.T) { runLoopTest(t, test) })
	t.Run("inbox", func(t *testing.T) {
		runLoopTest(t, func(r *loopTest) {
			r.useInbox()
			test(r)
		})
	})
}

func TestInboxFailureHasNoEffectAndIsRetriedByTime(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.useInbox()
		r.failHandlerFor("", 70*time.Second, errHandler)
		r.send("a")
		r.start()
		// A rolled-back run had no effect, so it is retried within about a minute.
		elapse(135 * time.Second) // after an unknown outcome, the third run would come at 225 s
		r.wantEffects("a")
	})
}

func TestInboxRejectionIsAcknowledgedWithoutItsWrites(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		in := newTestInbox(r.T)
		r.cfg.Handler = consumer.Inbox(in.Inbox, in.db, func(ctx context.Context, _ *consumer.Message, tx *sql.Conn) (warifu.Completion, error) {
			_, err := tx.ExecContext(ctx, "CREATE TABLE effects (id TEXT)") // fails if an earlier event's write has stayed
			return warifu.Completion{Outcome: warifu.Rejected}, err
		})
		r.send("a", "b")
		r.start()
		elapse(time.Second)
		r.wantDeliveredAckedReleased(2, 2, 0)
	})
}

func TestUnavailableErrorOfANestedInboxIsAnOrdinaryFailure(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		in := newTestInbox(r.T)
		r.cfg.MaxAttempts = 3
		r.beforeEffect = func(ctx context.Context, _ *consumer.Message) error {
			_, err := inbox.Run(ctx, in.Inbox, in.db, warifu.Event{Consumer: "inner", ID: "x"}, func(context.Context, *sql.Conn) (warifu.Completion, error) {
				return warifu.Completion{}, consumer.Unavailable(errHandler)
			})
			if !warifu.IsRetryable(err) {
				r.Errorf("inbox.Run = %v, want it to stay retryable for its direct caller", err)
			}
			return err
		}
		r.send("a")
		r.start()
		elapse(2 * time.Minute)
		if s := r.consumer.Stats(); s.Failures != 3 || s.DeadLettered != 1 {
			r.Errorf("stats = %+v, want 3 failures and 1 dead letter", s)
		}
	})
}

func TestBatchWithAnInboxAppliesEachEventOnce(t *testing.T) {
	t.Parallel()
	runFunctionInstance(t, warifutest.Policy{}, func(f *functionInstance) {
		in := newTestInbox(f.t)
		f.cfg.Handler = consumer.Inbox(in.Inbox, in.db, func(ctx context.Context, m *consumer.Message, _ *sql.Conn) (warifu.Completion, error) {
			return f.handle(ctx, m, warifu.Grant{})
		})
		// A success, its duplicate, the same ID with another body, and a panic.
		f.invoke("a a a///other b/panic", nil, nil, warifu.ErrMismatch, errAny)
		f.invoke("a b")
		f.wantEffects("a", "b")
	})
}
