package inbox_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/storage/sqlstore/mitm"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// takeAndReject takes 3 from the stock, and then rejects the event with the body "no".
func (s *stockDB) takeAndReject(ctx context.Context, tx sqltx.Tx) (warifu.Completion, error) {
	if _, err := s.changeStock(ctx, tx, "item", -3); err != nil {
		return warifu.Completion{}, err
	}
	return warifu.Completion{}, errors.Join(errors.New("more"), warifu.Reject(warifu.Completion{Body: []byte("no")}))
}

// apply applies an event in a transaction that the test owns, and commits.
func (s *stockDB) apply(t *testing.T, in *inbox.Inbox, id string, h handler) (warifu.Result, error) {
	t.Helper()
	tx := s.beginTx(t)
	defer func() { _ = tx.rollback(t.Context()) }()
	r, err := in.Apply(t.Context(), tx.Tx, event(id, -3), func(ctx context.Context) (warifu.Completion, error) { return h(ctx, tx.Tx) })
	if err != nil {
		return r, err
	}
	return r, tx.commit(t.Context())
}

// wantRejections delivers one event twice through Run, and another twice through Apply.
func (s *stockDB) wantRejections(t *testing.T, in *inbox.Inbox, h handler) {
	t.Helper()
	for _, first := range []bool{true, false} {
		run, runErr := s.run(t.Context(), in, event("run", -3), h)
		applied, applyErr := s.apply(t, in, "apply", h)
		if !errors.Is(runErr, warifu.ErrRejected) || applyErr != nil {
			t.Errorf("Run = %v and Apply = %v, want ErrRejected and nil", runErr, applyErr)
		}
		for _, r := range []warifu.Result{run, applied} {
			if r.Applied != first || !r.Accepted || r.Outcome != warifu.Rejected || string(r.Body) != "no" {
				t.Errorf("result = %+v, want an accepted rejection with body no and Applied = %t", r, first)
			}
		}
	}
}

func TestRejectionUndoesTheHandlersWrites(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		runs := 0
		in := s.newInbox(t, func(c *inbox.Config) { c.Attempts = 1 }) // storing the rejection is not a retry
		s.wantRejections(t, in, func(ctx context.Context, tx sqltx.Tx) (warifu.Completion, error) {
			runs++
			return s.takeAndReject(ctx, tx)
		})
		s.wantStockAndRecords(t, "item", 100, 2)
		if runs != 2 {
			t.Errorf("the handler ran %d times, want once for each of the 2 events", runs)
		}
	})
}

func TestKeepRejectedWritesCommitsThemWithTheRejection(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		s.wantRejections(t, s.newInbox(t, func(c *inbox.Config) { c.KeepRejectedWrites = true }), s.takeAndReject)
		s.wantStockAndRecords(t, "item", 94, 2)
	})
}

func TestRejectionAfterAFailedStatementIsStored(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		s.wantRejections(t, s.newInbox(t, nil), func(ctx context.Context, tx sqltx.Tx) (warifu.Completion, error) {
			done, err := s.takeAndReject(ctx, tx)
			_, _ = tx.Exec(ctx, "INSERT INTO stock VALUES ('item', 1)") // violates the primary key
			return done, err
		})
		s.wantStockAndRecords(t, "item", 100, 2)
	})
}

func TestRejectionAfterAFailedNestedEventUndoesBoth(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		in := s.newInbox(t, nil)
		s.wantRejections(t, in, func(ctx context.Context, tx sqltx.Tx) (warifu.Completion, error) {
			done, err := s.takeAndReject(ctx, tx)
			_, _ = in.Apply(ctx, tx, event("nested", -3), func(ctx context.Context) (warifu.Completion, error) {
				return s.scripted("write, fail")(ctx, tx)
			})
			return done, err
		})
		s.wantStockAndRecords(t, "item", 100, 2)
	})
}

// The handler mistakes the failure of its query for a reason to reject the event.
func TestRejectionAfterALostConnectionIsNotStored(t *testing.T) {
	t.Parallel()
	for _, backend := range []string{"pgx", "database/sql"} {
		s := newStockDB(t, backend)
		lost := false
		r, err := s.run(t.Context(), s.newInbox(t, nil), event("E1", -3), func(ctx context.Context, tx sqltx.Tx) (warifu.Completion, error) {
			if lost {
				return s.changeStock(ctx, tx, "item", -3)
			}
			lost = true
			_, _ = tx.Exec(ctx, "SELECT pg_terminate_backend(pg_backend_pid())")
			return warifu.Completion{Outcome: warifu.Rejected}, nil
		})
		if err != nil {
			r, err = s.deliver(t.Context(), s.newInbox(t, nil), "E1", "item", -3)
		}
		if err != nil || !r.Applied {
			t.Errorf("%s: result = %+v, %v, want the event applied by a later run", backend, r, err)
		}
		s.wantStockAndRecords(t, "item", 97, 1)
	}
}

// beginFunc starts pgx transactions.
type beginFunc func(ctx context.Context) (pgx.Tx, error)

func (f beginFunc) Begin(ctx context.Context) (pgx.Tx, error) { return f(ctx) }

func TestRunReplaysADeliveryThatOvertakesItsRejection(t *testing.T) {
	t.Parallel()
	s := newStockDB(t, "pgx")
	pool, err := pgxpool.New(t.Context(), s.URL)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	in, rejected := s.newInbox(t, nil), false
	db := sqltx.PostgresDB(beginFunc(func(ctx context.Context) (pgx.Tx, error) {
		if rejected {
			if _, err := s.deliver(ctx, in, "E1", "item", -3); err != nil {
				return nil, err
			}
		}
		return pool.Begin(ctx)
	}))
	r, err := inbox.Run(t.Context(), in, db, event("E1", -3), func(ctx context.Context, tx pgx.Tx) (warifu.Completion, error) {
		rejected = true
		return s.takeAndReject(ctx, sqltx.Postgres(tx))
	})
	if err != nil || !r.Replayed || r.Outcome != warifu.Succeeded {
		t.Errorf("result = %+v, %v, want the other delivery's success", r, err)
	}
	s.wantStockAndRecords(t, "item", 97, 1)
}

func TestRoundTripsOfAnAcceptedEvent(t *testing.T) {
	t.Parallel()
	var trips atomic.Int64
	proxy, err := mitm.New(mitm.Config{Upstream: testdb.Shared(t).Addr(), Decide: func(trip mitm.Trip) mitm.Fault {
		if len(trip.SQL) > 0 && trip.SQL[0] != "-- ping" { // a connection prepares each statement once, and pools ping idle ones
			trips.Add(1)
		}
		return mitm.Fault{}
	}})
	if err != nil {
		t.Fatal(err)
	}
	if err := proxy.Start(context.Background()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = proxy.Close() })
	for _, backend := range []string{"pgx", "database/sql"} {
		url, err := proxy.URL(newStockDB(t, backend).URL)
		if err != nil {
			t.Fatal(err)
		}
		s := dbLocation{backend, url}.open(t.Context(), t.Fatal)
		t.Cleanup(s.close)
		in := s.newInbox(t, nil)
		// BEGIN, the record, the handler's write, the outcome and COMMIT.
		if _, err := s.deliver(t.Context(), in, "run", "item", -3); err != nil || trips.Load() != 5 {
			t.Errorf("%s: Run = %v after %d round trips, want 5", backend, err, trips.Load())
		}
		trips.Store(0)
	}
}
