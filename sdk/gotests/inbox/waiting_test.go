package inbox_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// applyResult holds the return values of an Apply that ran in the background.
type applyResult struct {
	warifu.Result
	err error
}

// If the first transaction rolls back, the second applies the event. If it commits,
// the second replays it, or gets a retryable error above READ COMMITTED.
func TestSecondTransactionWaitsForTheFirst(t *testing.T) {
	t.Parallel()
	for _, backend := range []string{"pgx", "database/sql"} {
		t.Run(backend, func(t *testing.T) {
			t.Parallel()
			s := newStockDB(t, backend)
			for _, level := range []string{"READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"} {
				for _, commits := range []bool{true, false} {
					second := s.applyBehindAnother(t, level, commits)
					ok := second.err == nil && second.Replayed && string(second.Body) == "changed by -3"
					switch {
					case !commits:
						ok = second.err == nil && second.Applied
					case level != "READ COMMITTED":
						ok = inbox.IsRetryable(second.err) && !second.Accepted
					}
					if !ok {
						t.Errorf("%s, first commits = %t: unexpected result of the second: %+v", level, commits, second)
					}
				}
			}
		})
	}
}

// applyBehindAnother blocks a second transaction on a first one, ends the first,
// and returns the second's result.
func (s *stockDB) applyBehindAnother(t *testing.T, level string, commits bool) applyResult {
	t.Helper()
	in, first, second := s.newInbox(t, nil), s.beginTx(t), s.beginTx(t)
	if _, err := second.Exec(t.Context(), "SET TRANSACTION ISOLATION LEVEL "+level); err != nil {
		t.Fatal(err)
	}
	var pid int64
	if err := second.QueryRow(t.Context(), "SELECT pg_backend_pid()::BIGINT").Scan(&pid); err != nil { // takes the snapshot, too
		t.Fatal(err)
	}
	defer func() { _ = second.rollback(context.Background()) }()
	take := func(tx testTx) applyResult {
		r, err := in.Apply(t.Context(), tx.Tx, event(fmt.Sprintf("%s %t", level, commits), -3), func(ctx context.Context) (warifu.Completion, error) {
			return s.changeStock(ctx, tx.Tx, "item", -3)
		})
		return applyResult{r, err}
	}
	if a := take(first); a.err != nil || !a.Applied {
		t.Fatalf("first Apply = %+v, want applied", a)
	}
	result := make(chan applyResult, 1)
	go func() { result <- take(second) }()
	for waits := int64(0); waits == 0; { // poll until the second is blocked
		if err := s.pool.QueryRow(t.Context(), "SELECT count(*) FROM pg_locks WHERE pid = $1::BIGINT AND NOT granted", pid).Scan(&waits); err != nil {
			t.Fatal(err)
		}
	}
	end := first.commit
	if !commits {
		end = first.rollback
	}
	if err := end(t.Context()); err != nil {
		t.Fatal(err)
	}
	a := <-result
	if a.err == nil {
		a.err = second.commit(t.Context())
	}
	return a
}

func TestLockTimeoutIsRetryable(t *testing.T) {
	t.Parallel()
	s := newStockDB(t, "pgx")
	in, first, second := s.newInbox(t, nil), s.beginTx(t), s.beginTx(t)
	if _, err := second.Exec(t.Context(), "SET LOCAL lock_timeout = '20ms'"); err != nil {
		t.Fatal(err)
	}
	take := func(context.Context) (warifu.Completion, error) { return warifu.Completion{}, nil }
	if _, err := in.Apply(t.Context(), first.Tx, event("E42", -3), take); err != nil {
		t.Fatal(err)
	}
	if r, err := in.Apply(t.Context(), second.Tx, event("E42", -3), take); !inbox.IsRetryable(err) || r.Accepted {
		t.Errorf("second Apply = %+v, %v, want a retryable error, not accepted", r, err)
	}
}

// A second writer fails at BEGIN IMMEDIATE, or at its first write if it read
// before the other writer committed.
func TestBusySQLiteIsRetryableAndNotAccepted(t *testing.T) {
	t.Parallel()
	s := newStockDB(t, "sqlite")
	in := s.newInbox(t, func(c *inbox.Config) { c.Attempts = 3 })
	db := openSQL("sqlite", s.URL, t.Fatal) // no busy timeout
	t.Cleanup(func() { _ = db.Close() })
	reader, err := db.BeginTx(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = reader.Rollback() }()
	var n int64
	if err := reader.QueryRowContext(t.Context(), "SELECT count(*) FROM stock").Scan(&n); err != nil {
		t.Fatal(err)
	}
	take := func(context.Context) (warifu.Completion, error) { return warifu.Completion{}, nil }
	writer := s.beginTx(t)
	if _, err := in.Apply(t.Context(), writer.Tx, event("E42", -3), take); err != nil {
		t.Fatal(err)
	}
	run := func() (warifu.Result, error) {
		return inbox.Run(t.Context(), in, sqltx.SQLiteDB(db), event("E42", -3), func(ctx context.Context, _ *sql.Conn) (warifu.Completion, error) {
			return take(ctx)
		})
	}
	if r, err := run(); !inbox.IsRetryable(err) || r.Accepted {
		t.Errorf("BEGIN IMMEDIATE = %+v, %v, want a retryable error", r, err)
	}
	if err := writer.commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	if r, err := in.Apply(t.Context(), sqltx.SQLite(reader), event("E42", -3), take); !inbox.IsRetryable(err) || r.Accepted {
		t.Errorf("write after a read = %+v, %v, want a retryable error", r, err)
	}
	if r, err := run(); err != nil || !r.Replayed {
		t.Errorf("after the commit = %+v, %v, want replayed", r, err)
	}
}

// faultyDB starts transactions whose commit the test replaces, and counts them.
type faultyDB struct {
	begin  func(ctx context.Context) (pgx.Tx, error)
	commit func(ctx context.Context, tx pgx.Tx) error
	begun  int
}

type faultyTx struct {
	pgx.Tx
	f *faultyDB
}

func (f *faultyDB) Begin(ctx context.Context) (faultyTx, error) {
	f.begun++
	tx, err := f.begin(ctx)
	return faultyTx{tx, f}, err
}

func (t faultyTx) Commit(ctx context.Context) error { return t.f.commit(ctx, t.Tx) }

// After a commit fails, Run tries again in a new transaction. If only the reply was
// lost, it finds the record and replays it. A commit that really failed is tried at
// most Attempts times.
func TestLostCommitReplyIsResolvedByTheRecord(t *testing.T) {
	t.Parallel()
	s := newStockDB(t, "pgx")
	conn, err := pgx.Connect(t.Context(), s.URL)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	run := func(id string, f *faultyDB) (warifu.Result, error) {
		in := s.newInbox(t, func(c *inbox.Config) { c.Attempts = 4 })
		return inbox.Run(t.Context(), in, sqltx.PostgresDB(f), event(id, -3), func(ctx context.Context, tx faultyTx) (warifu.Completion, error) {
			return s.changeStock(ctx, sqltx.Postgres(tx), "item", -3)
		})
	}
	lost := &faultyDB{begin: conn.Begin}
	lost.commit = func(ctx context.Context, tx pgx.Tx) error {
		if err := tx.Commit(ctx); err != nil || lost.begun > 1 {
			return err
		}
		return errors.New("something about the reply")
	}
	if r, err := run("E1", lost); err != nil || !r.Replayed || !r.Accepted || lost.begun != 2 {
		t.Errorf("lost reply: %+v, %v after %d transactions, want replayed after 2", r, err, lost.begun)
	}
	s.wantStockAndRecords(t, "item", 97, 1) // the event took 3 of 100 once, and has one record
	never := &faultyDB{begin: conn.Begin, commit: func(context.Context, pgx.Tx) error { return &pgconn.PgError{Code: "40001"} }}
	if r, err := run("E2", never); !inbox.IsRetryable(err) || r.Accepted || never.begun != 4 {
		t.Errorf("failing commit: %+v, %v after %d transactions, want a retryable error after 4", r, err, never.begun)
	}
	closed := &faultyDB{begin: func(context.Context) (pgx.Tx, error) { return nil, errors.New("no such database") }}
	if _, err := run("E2", closed); err == nil || closed.begun != 1 {
		t.Errorf("failing begin: %v after %d transactions, want an error after 1", err, closed.begun)
	}
	s.wantStockAndRecords(t, "item", 97, 1)
}

func TestCancelDuringTheHandlerCommitsNothing(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		in := s.newInbox(t, nil)
		ctx, cancel := context.WithCancel(t.Context())
		r, err := s.run(ctx, in, event("E1", -3), func(ctx context.Context, tx sqltx.Tx) (warifu.Completion, error) {
			done, err := s.changeStock(ctx, tx, "item", -3)
			cancel()
			return done, err
		})
		if !errors.Is(err, context.Canceled) || r.Accepted {
			t.Errorf("result = %+v, %v, want context.Canceled, not accepted", r, err)
		}
		s.wantStockAndRecords(t, "item", 100, 0)
		if r, err := s.deliver(t.Context(), in, "E1", "item", -3); err != nil || !r.Applied {
			t.Errorf("redelivery = %+v, %v, want applied", r, err)
		}
	})
}

func TestCancelDoesNotInterruptACommit(t *testing.T) {
	t.Parallel()
	for i, backend := range []string{"pgx", "database/sql"} {
		t.Run(backend, func(t *testing.T) {
			t.Parallel()
			s := newStockDB(t, backend)
			lock := 4200 + i // a deferred trigger waits for this lock during the commit
			for _, statement := range []string{
				fmt.Sprintf("CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_advisory_xact_lock(%d); RETURN NULL; END $$", lock),
				"CREATE CONSTRAINT TRIGGER waits AFTER UPDATE ON stock DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION wait()",
			} {
				if _, err := s.pool.Exec(t.Context(), statement); err != nil {
					t.Fatal(err)
				}
			}
			holder := s.beginTx(t)
			if _, err := holder.Exec(t.Context(), fmt.Sprintf("SELECT pg_advisory_xact_lock(%d)", lock)); err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithCancel(t.Context())
			result := make(chan applyResult, 1)
			go func() {
				r, err := s.deliver(ctx, s.newInbox(t, nil), "E1", "item", -3)
				result <- applyResult{r, err}
			}()
			for waits := int64(0); waits == 0; { // poll until the commit is blocked
				if err := s.pool.QueryRow(t.Context(), fmt.Sprintf("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objid = %d AND NOT granted", lock)).Scan(&waits); err != nil {
					t.Fatal(err)
				}
			}
			cancel()
			select {
			case a := <-result:
				t.Errorf("Run returned %+v before the commit finished", a)
			case <-time.After(50 * time.Millisecond): // long enough for a canceled commit to return
			}
			if err := holder.rollback(t.Context()); err != nil {
				t.Fatal(err)
			}
			if a := <-result; a.err != nil || !a.Applied {
				t.Errorf("result = %+v, want applied", a)
			}
			s.wantStockAndRecords(t, "item", 97, 1)
		})
	}
}

// sqliteError is an error with a SQLite result code. 5 is BUSY and 6 is LOCKED in the low byte.
type sqliteError int

func (sqliteError) Error() string { return "coded" }
func (c sqliteError) Code() int   { return int(c) }

func TestOnlyContentionAndConnectionErrorsAreRetryable(t *testing.T) {
	t.Parallel()
	state := func(code string) error { return &pgconn.PgError{Code: code} }
	for _, c := range []struct {
		err  error
		want bool
	}{
		{nil, false},
		{errors.New("other"), false},
		{warifu.ErrMismatch, false},
		// Serialization failure, deadlock, lock timeout, unknown completion, connection failure,
		// shutdown, too many connections and CockroachDB's legacy retry code.
		{state("40001"), true}, {state("40P01"), true}, {state("55P03"), true}, {state("40003"), true}, {state("08006"), true},
		{state("57P01"), true}, {state("53300"), true}, {state("CR000"), true},
		// Unique violation, aborted transaction, canceled query, bad input and constraint violation.
		{state("23505"), false}, {state("25P02"), false}, {state("57014"), false}, {state("22P02"), false}, {state("40002"), false}, {state(""), false},
		{sqliteError(5), true}, {sqliteError(6), true}, {sqliteError(517), true}, {sqliteError(261), true}, {sqliteError(262), true}, {sqliteError(19), false}, {sqliteError(2067), false}, {sqliteError(0), false},
		{io.ErrUnexpectedEOF, true}, {net.ErrClosed, true}, {&net.OpError{Err: errors.New("refused")}, true},
		{context.Canceled, false}, {context.DeadlineExceeded, false}, {errors.Join(context.Canceled, &net.OpError{Err: io.EOF}), false},
	} {
		if got := inbox.IsRetryable(c.err); got != c.want {
			t.Errorf("IsRetryable(%v (%T)) = %t, want %t", c.err, c.err, got, c.want)
		}
	}
}
