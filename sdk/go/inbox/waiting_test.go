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

// applied is what an Apply on the side came to.
type applied struct {
	warifu.Result
	err error
}

// TestSecondWaits: on PostgreSQL the second transaction waits for the first one
// and then sees what it came to, at every level of isolation. (Complaint 40: races
// for the lock are waited for or can be run again, never surfaced as done.)
func TestSecondWaits(t *testing.T) {
	t.Parallel()
	for _, backend := range []string{"pgx", "database/sql"} {
		t.Run(backend, func(t *testing.T) {
			t.Parallel()
			s := newShop(t, backend)
			for _, level := range []string{"READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"} {
				for _, commits := range []bool{true, false} {
					second := s.secondAfter(t, level, commits)
					ok := second.err == nil && second.Replayed && string(second.Body) == "changed by -3"
					switch {
					case !commits:
						ok = second.err == nil && second.Applied
					case level != "READ COMMITTED":
						ok = inbox.IsRetryable(second.err) && !second.Accepted
					}
					if !ok {
						t.Errorf("%s, the first one commits %t: %+v", level, commits, second)
					}
				}
			}
		})
	}
}

// secondAfter has a second transaction wait for a first one, which then ends.
func (s *shop) secondAfter(t *testing.T, level string, commits bool) applied {
	t.Helper()
	in, first, second := s.inbox(t, nil), s.tx(t), s.tx(t)
	if _, err := second.Exec(t.Context(), "SET TRANSACTION ISOLATION LEVEL "+level); err != nil {
		t.Fatal(err)
	}
	var pid int64
	if err := second.QueryRow(t.Context(), "SELECT pg_backend_pid()::BIGINT").Scan(&pid); err != nil { // takes the snapshot, too
		t.Fatal(err)
	}
	defer func() { _ = second.rollback(context.Background()) }()
	take := func(tx begun) applied {
		r, err := in.Apply(t.Context(), tx.Tx, event(fmt.Sprintf("%s %t", level, commits), -3), func(ctx context.Context) (warifu.Completion, error) {
			return s.change(ctx, tx.Tx, "item", -3)
		})
		return applied{r, err}
	}
	if a := take(first); a.err != nil || !a.Applied {
		t.Fatal(a)
	}
	result := make(chan applied, 1)
	go func() { result <- take(second) }()
	for waits := int64(0); waits == 0; { // the database says when it waits
		if err := s.read.QueryRow(t.Context(), "SELECT count(*) FROM pg_locks WHERE pid = $1::BIGINT AND NOT granted", pid).Scan(&waits); err != nil {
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

// TestLockTimeout: how long a transaction waits is for the caller to bound.
func TestLockTimeout(t *testing.T) {
	t.Parallel()
	s := newShop(t, "pgx")
	in, first, second := s.inbox(t, nil), s.tx(t), s.tx(t)
	if _, err := second.Exec(t.Context(), "SET LOCAL lock_timeout = '20ms'"); err != nil {
		t.Fatal(err)
	}
	take := func(context.Context) (warifu.Completion, error) { return warifu.Completion{}, nil }
	if _, err := in.Apply(t.Context(), first.Tx, event("E42", -3), take); err != nil {
		t.Fatal(err)
	}
	if r, err := in.Apply(t.Context(), second.Tx, event("E42", -3), take); !inbox.IsRetryable(err) || r.Accepted {
		t.Errorf("%+v, %v", r, err)
	}
}

// TestBusy: on SQLite a second writer is told that the database is busy: when it
// begins, or, where it has read in a plain BEGIN before another wrote, when it
// writes. Neither is taken for done.
func TestBusy(t *testing.T) {
	t.Parallel()
	s := newShop(t, "sqlite")
	in := s.inbox(t, func(c *inbox.Config) { c.Attempts = 3 })
	db := openSQL("sqlite", s.URL, t.Fatal) // waits for nobody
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
	writer := s.tx(t)
	if _, err := in.Apply(t.Context(), writer.Tx, event("E42", -3), take); err != nil {
		t.Fatal(err)
	}
	run := func() (warifu.Result, error) {
		return inbox.Run(t.Context(), in, sqltx.SQLiteDB(db), event("E42", -3), func(ctx context.Context, _ *sql.Conn) (warifu.Completion, error) {
			return take(ctx)
		})
	}
	if r, err := run(); !inbox.IsRetryable(err) || r.Accepted {
		t.Errorf("BEGIN IMMEDIATE: %+v, %v", r, err)
	}
	if err := writer.commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	if r, err := in.Apply(t.Context(), sqltx.SQLite(reader), event("E42", -3), take); !inbox.IsRetryable(err) || r.Accepted {
		t.Errorf("after a read: %+v, %v", r, err)
	}
	if r, err := run(); err != nil || !r.Replayed {
		t.Errorf("afterwards: %+v, %v", r, err)
	}
}

// faulty begins transactions whose commit does something else.
type faulty struct {
	begin  func(ctx context.Context) (pgx.Tx, error)
	commit func(ctx context.Context, tx pgx.Tx) error
	begun  int
}

type faultyTx struct {
	pgx.Tx
	f *faulty
}

func (f *faulty) Begin(ctx context.Context) (faultyTx, error) {
	f.begun++
	tx, err := f.begin(ctx)
	return faultyTx{tx, f}, err
}

func (t faultyTx) Commit(ctx context.Context) error { return t.f.commit(ctx, t.Tx) }

// TestLostCommit: a commit whose reply is lost is found out by the record, and one
// that was not done is done again, a bounded number of times.
func TestLostCommit(t *testing.T) {
	t.Parallel()
	s := newShop(t, "pgx")
	conn, err := pgx.Connect(t.Context(), s.URL)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	run := func(id string, f *faulty) (warifu.Result, error) {
		in := s.inbox(t, func(c *inbox.Config) { c.Attempts = 4 })
		return inbox.Run(t.Context(), in, sqltx.PostgresDB(f), event(id, -3), func(ctx context.Context, tx faultyTx) (warifu.Completion, error) {
			return s.change(ctx, sqltx.Postgres(tx), "item", -3)
		})
	}
	lost := &faulty{begin: conn.Begin}
	lost.commit = func(ctx context.Context, tx pgx.Tx) error {
		if err := tx.Commit(ctx); err != nil || lost.begun > 1 {
			return err
		}
		return errors.New("something about the reply")
	}
	if r, err := run("E1", lost); err != nil || !r.Replayed || !r.Accepted || lost.begun != 2 {
		t.Errorf("%+v, %v, %d transactions", r, err, lost.begun)
	}
	s.want(t, "item", 97, 1)
	never := &faulty{begin: conn.Begin, commit: func(context.Context, pgx.Tx) error { return &pgconn.PgError{Code: "40001"} }}
	if r, err := run("E2", never); !inbox.IsRetryable(err) || r.Accepted || never.begun != 4 {
		t.Errorf("%+v, %v, %d transactions", r, err, never.begun)
	}
	closed := &faulty{begin: func(context.Context) (pgx.Tx, error) { return nil, errors.New("no such database") }}
	if _, err := run("E2", closed); err == nil || closed.begun != 1 {
		t.Errorf("%v, %d transactions", err, closed.begun)
	}
	s.want(t, "item", 97, 1)
}

// TestCallerGone: a context that ends during the handler commits nothing, and one
// that ends after it loses nothing.
func TestCallerGone(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, s *shop) {
		t.Helper()
		in := s.inbox(t, nil)
		ctx, cancel := context.WithCancel(t.Context())
		r, err := s.run(ctx, in, event("E1", -3), func(ctx context.Context, tx sqltx.Tx) (warifu.Completion, error) {
			done, err := s.change(ctx, tx, "item", -3)
			cancel()
			return done, err
		})
		if !errors.Is(err, context.Canceled) || r.Accepted {
			t.Errorf("%+v, %v", r, err)
		}
		s.want(t, "item", 100, 0)
		if r, err := s.deliver(t.Context(), in, "E1", "item", -3); err != nil || !r.Applied {
			t.Errorf("%+v, %v", r, err)
		}
	})
}

// TestCallerGoneInCommit: a context that ends in the middle of a COMMIT does not cut
// it short.
func TestCallerGoneInCommit(t *testing.T) {
	t.Parallel()
	for i, backend := range []string{"pgx", "database/sql"} {
		t.Run(backend, func(t *testing.T) {
			t.Parallel()
			s := newShop(t, backend)
			lock := 4200 + i // that the trigger waits for, at the commit
			for _, statement := range []string{
				fmt.Sprintf("CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_advisory_xact_lock(%d); RETURN NULL; END $$", lock),
				"CREATE CONSTRAINT TRIGGER waits AFTER UPDATE ON stock DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION wait()",
			} {
				if _, err := s.read.Exec(t.Context(), statement); err != nil {
					t.Fatal(err)
				}
			}
			holder := s.tx(t)
			if _, err := holder.Exec(t.Context(), fmt.Sprintf("SELECT pg_advisory_xact_lock(%d)", lock)); err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithCancel(t.Context())
			result := make(chan applied, 1)
			go func() {
				r, err := s.deliver(ctx, s.inbox(t, nil), "E1", "item", -3)
				result <- applied{r, err}
			}()
			for waits := int64(0); waits == 0; { // the database says when it waits
				if err := s.read.QueryRow(t.Context(), fmt.Sprintf("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objid = %d AND NOT granted", lock)).Scan(&waits); err != nil {
					t.Fatal(err)
				}
			}
			cancel()
			select {
			case a := <-result:
				t.Errorf("it did not wait for the commit: %+v", a)
			case <-time.After(50 * time.Millisecond): // long enough to see it given up
			}
			if err := holder.rollback(t.Context()); err != nil {
				t.Fatal(err)
			}
			if a := <-result; a.err != nil || !a.Applied {
				t.Errorf("%+v", a)
			}
			s.want(t, "item", 97, 1)
		})
	}
}

// coded is an error as SQLite's driver has it.
type coded int

func (coded) Error() string { return "coded" }
func (c coded) Code() int   { return int(c) }

func TestIsRetryable(t *testing.T) {
	t.Parallel()
	state := func(code string) error { return &pgconn.PgError{Code: code} }
	for _, c := range []struct {
		err  error
		want bool
	}{
		{nil, false},
		{errors.New("other"), false},
		{warifu.ErrMismatch, false},
		{state("40001"), true}, {state("40P01"), true}, {state("55P03"), true}, {state("40003"), true}, {state("08006"), true},
		{state("57P01"), true}, {state("53300"), true}, {state("CR000"), true},
		{state("23505"), false}, {state("25P02"), false}, {state("57014"), false}, {state("22P02"), false}, {state("40002"), false}, {state(""), false},
		{coded(5), true}, {coded(6), true}, {coded(517), true}, {coded(261), true}, {coded(262), true}, {coded(19), false}, {coded(2067), false}, {coded(0), false},
		{io.ErrUnexpectedEOF, true}, {net.ErrClosed, true}, {&net.OpError{Err: errors.New("refused")}, true},
		{context.Canceled, false}, {context.DeadlineExceeded, false}, {errors.Join(context.Canceled, &net.OpError{Err: io.EOF}), false},
	} {
		if got := inbox.IsRetryable(c.err); got != c.want {
			t.Errorf("%v (%T): %t", c.err, c.err, got)
		}
	}
}
