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

// Ten handlers lock the same row and hang, on a pool of four.
func TestHungHandlers(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, observer *shop) {
		t.Helper()
		s := observer.openPool(t.Context(), 4, t.Fatal)
		defer s.close()
		in, wake := s.inbox(t, nil), make(chan struct{})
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
					write := func() error { _, err := s.change(alive, tx, "item", -1); return err }
					if err := write(); err != nil {
						return warifu.Completion{}, err
					}
					time.AfterFunc(20*time.Millisecond, timeout)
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
					t.Errorf("event %d: %v", i, err)
				}
			})
		}
		hung.Wait()
		for i := range 11 {
			if r, err := s.deliver(alive, in, strconv.Itoa(i), "item", -1); !r.Applied {
				t.Errorf("event %d: %+v, %v", i, r, err)
			}
		}
		close(wake)
		done.Wait()
		observer.want(t, "item", 89, 11)
	})
}

func TestHandlerErrorsAreNotTheInboxs(t *testing.T) {
	t.Parallel()
	_, invalidCall := warifutest.NewServer(t).Client().Claim(t.Context(), warifu.Event{})
	if !errors.Is(invalidCall, warifu.ErrInvalid) {
		t.Fatal(invalidCall)
	}
	each(t, func(t *testing.T, s *shop) {
		t.Helper()
		in, other := s.inbox(t, func(c *inbox.Config) { c.Attempts = 2 }), newShop(t, "pgx")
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
				done, err := s.change(ctx, tx, "item", -1)
				return done, errors.Join(err, cause)
			})
			if action := inbox.Disposition(r, err).Kind; runs != 1 || !errors.Is(err, cause) || inbox.IsRetryable(err) || action != warifu.ActionNack {
				t.Errorf("%v: %d runs, %s, %v", cause, runs, action, err)
			}
		}
		s.want(t, "item", 100, 0)
	})
}

func TestDeferredConstraint(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, observer *shop) {
		t.Helper()
		s := observer.openPool(t.Context(), 1, t.Fatal)
		defer s.close()
		if s.Backend == "sqlite" {
			s.script(t, "PRAGMA foreign_keys = ON")
		}
		if err := s.violateDeferred(t, s.inbox(t, func(c *inbox.Config) { c.Attempts = 2 })); inbox.IsRetryable(err) {
			t.Errorf("retryable: %v", err)
		}
		observer.want(t, "item", 100, 0)
	})
}

// violateDeferred returns the error of a commit that a constraint rejects.
func (s *shop) violateDeferred(t *testing.T, in *inbox.Inbox) error {
	t.Helper()
	s.script(t, "CREATE TABLE orders (item TEXT REFERENCES stock DEFERRABLE INITIALLY DEFERRED)")
	runs := 0
	_, err := s.run(t.Context(), in, event("order", 0), func(ctx context.Context, tx sqltx.Tx) (warifu.Completion, error) {
		runs++
		_, err := tx.Exec(ctx, "INSERT INTO orders VALUES ('unknown')")
		return warifu.Completion{}, err
	})
	if runs != 1 || err == nil {
		t.Errorf("%d runs, %v", runs, err)
	}
	return err
}
