package inbox_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"net"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// Ten handlers lock the same row and hang, on a pool of four. Canceling them must
// free their locks and connections, and their late writes must fail.
func TestCanceledHungHandlersLoseTheirTransactions(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, observer *stockDB) {
		t.Helper()
		s := observer.openPool(t.Context(), 4, t.Fatal)
		defer s.close()
		in, wake := s.newInbox(t, nil), make(chan struct{})
		alive, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var hung, done sync.WaitGroup
		for i := range 10 {
			hung.Add(1)
			done.Go(func() {
				ctx, timeout := context.WithCancel(alive)
				defer timeout()
				context.AfterFunc(ctx, hung.Done)
				_, err := s.run(ctx, in, event(strconv.Itoa(i), -1), func(_ context.Context, tx sqltx.Tx) (warifu.Completion, error) {
					write := func() error { _, err := s.changeStock(alive, tx, "item", -1); return err }
					if err := write(); err != nil {
						return warifu.Completion{}, err
					}
					time.AfterFunc(20*time.Millisecond, timeout)
					// Vary what the transaction is doing when it is canceled: holding open rows,
					// running a long statement, writing, or nothing.
					switch {
					case i == 0:
						if rows, err := tx.Query(alive, "SELECT item FROM stock"); err == nil {
							defer rows.Close()
							rows.Next()
						}
					case i%3 == 1 && s.Backend != "sqlite":
						_, _ = tx.Exec(alive, "SELECT pg_sleep(120)")
					case i%3 == 2:
						for write() == nil { // writes while the connection is revoked
						}
					}
					<-wake
					if write() == nil {
						t.Error("a late write succeeded")
					}
					return warifu.Completion{}, nil
				})
				if !errors.Is(err, context.Canceled) {
					t.Errorf("event %d = %v, want context.Canceled", i, err)
				}
			})
		}
		hung.Wait() // until all ten are canceled
		// The ten events and a new one can now run, while the old handlers still hang.
		for i := range 11 {
			if r, err := s.deliver(alive, in, strconv.Itoa(i), "item", -1); !r.Applied {
				t.Errorf("redelivery of event %d = %+v, %v, want applied", i, r, err)
			}
		}
		close(wake)
		done.Wait()
		observer.wantStockAndRecords(t, "item", 89, 11) // 11 events took 1 each from 100
	})
}

// Each cause looks like an error that the inbox would retry or act on if it were its own.
func TestHandlerErrorIsNotMistakenForAnInboxError(t *testing.T) {
	t.Parallel()
	_, invalidCall := warifutest.NewServer(t).Client().Claim(t.Context(), warifu.Event{})
	if !errors.Is(invalidCall, warifu.ErrInvalid) {
		t.Fatalf("claim of an empty event = %v, want ErrInvalid", invalidCall)
	}
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		in, other := s.newInbox(t, func(c *inbox.Config) { c.Attempts = 2 }), newStockDB(t, "pgx")
		// nested is a retryable serialization failure from another database's inbox.
		_, nested := other.run(t.Context(), in, event("E0", 0), func(context.Context, sqltx.Tx) (warifu.Completion, error) {
			return warifu.Completion{}, &pgconn.PgError{Code: "40001"}
		})
		for _, cause := range []error{
			sql.ErrNoRows, pgx.ErrNoRows, sql.ErrTxDone, driver.ErrBadConn, io.EOF, io.ErrUnexpectedEOF,
			&net.DNSError{}, &pgconn.PgError{Code: "57P01"}, &pgconn.PgError{Code: "3B001"},
			warifu.ErrMismatch, warifu.ErrTooOld, inbox.ErrUnfinished, &warifu.RejectedError{},
			invalidCall, nested, other.violateDeferred(t, in),
		} {
			runs := 0
			r, err := s.run(t.Context(), in, event("E1", -1), func(ctx context.Context, tx sqltx.Tx) (warifu.Completion, error) {
				runs++
				done, err := s.changeStock(ctx, tx, "item", -1)
				return done, errors.Join(err, cause)
			})
			if action := inbox.Disposition(r, err).Kind; runs != 1 || !errors.Is(err, cause) || inbox.IsRetryable(err) || action != warifu.ActionNack {
				t.Errorf("cause %v: %d runs, action %s, error %v; want 1 run, a nack and the cause, not retryable", cause, runs, action, err)
			}
		}
		s.wantStockAndRecords(t, "item", 100, 0) // the initial stock, and no inbox record
	})
}

func TestCommitRejectedByAConstraintIsNotRetried(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, observer *stockDB) {
		t.Helper()
		s := observer.openPool(t.Context(), 1, t.Fatal)
		defer s.close()
		if s.Backend == "sqlite" {
			s.execScript(t, "PRAGMA foreign_keys = ON")
		}
		if err := s.violateDeferred(t, s.newInbox(t, func(c *inbox.Config) { c.Attempts = 2 })); inbox.IsRetryable(err) {
			t.Errorf("%v is retryable, want it permanent", err)
		}
		observer.wantStockAndRecords(t, "item", 100, 0)
	})
}

// violateDeferred returns the error of a commit that a constraint rejects.
func (s *stockDB) violateDeferred(t *testing.T, in *inbox.Inbox) error {
	t.Helper()
	s.execScript(t, "CREATE TABLE orders (item TEXT REFERENCES stock DEFERRABLE INITIALLY DEFERRED)")
	runs := 0
	_, err := s.run(t.Context(), in, event("order", 0), func(ctx context.Context, tx sqltx.Tx) (warifu.Completion, error) {
		runs++
		_, err := tx.Exec(ctx, "INSERT INTO orders VALUES ('unknown')")
		return warifu.Completion{}, err
	})
	if runs != 1 || err == nil {
		t.Errorf("%d runs, error %v, want 1 run and an error", runs, err)
	}
	return err
}
