package sqlstore

import (
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/cockroach-go/v2/crdb"
	"github.com/cockroachdb/cockroach-go/v2/crdb/crdbpgxv5"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// restartsMax bounds how often a CockroachDB transaction is restarted in place after a conflict.
// After that, Store.retry backs off and starts a new transaction.
const restartsMax = 5

// errRestart imitates a serialization failure, so that the transaction is retried.
var errRestart error = &pgconn.PgError{Severity: "ERROR", Code: "40001", Message: "the data changed after it was read"}

// serializableTx selects serializable isolation, because these transactions decide what to write
// from several reads, which must stay valid until the commit.
var serializableTx = pgx.TxOptions{IsoLevel: pgx.Serializable, AccessMode: pgx.ReadWrite}

// cockroachTx runs fn with CockroachDB's retry protocol: a conflict rolls back to a savepoint, and
// releasing the savepoint commits. A restarted transaction keeps its locks, so it makes progress
// without a backoff.
func cockroachTx(ctx context.Context, conn *pgxpool.Conn, fn func(context.Context, pgx.Tx) error) error {
	bounded := crdb.WithMaxRetries(ctx, restartsMax)
	return crdbpgx.ExecuteTx(bounded, conn, serializableTx, func(tx pgx.Tx) error {
		if err := ctx.Err(); err != nil { // ExecuteTx does not check ctx between restarts
			return err
		}
		return fn(ctx, tx)
	})
}

// postgresTx runs fn between BEGIN and COMMIT. It cannot use cockroach-go's ExecuteTx, which
// ignores the error of COMMIT and would report a failed PostgreSQL commit as a success (see
// TestExecuteTxLosesCommitsOnPostgres).
func postgresTx(ctx context.Context, conn *pgxpool.Conn, fn func(context.Context, pgx.Tx) error) error {
	tx, err := conn.BeginTx(ctx, serializableTx)
	if err != nil {
		return notSentError{err}
	}
	if err := fn(ctx, tx); err != nil {
		// Nothing is committed without a COMMIT. A connection that cannot even
		// roll back is closed by pgx, and the server rolls back.
		_ = tx.Rollback(ctx) // err is the more useful error
		return notSentError{err}
	}
	if err = tx.Commit(ctx); errors.Is(err, pgx.ErrTxCommitRollback) {
		// fn ignored a failed statement, so COMMIT rolled back.
		return notSentError{fmt.Errorf("%w: %w", err, errRestart)}
	}
	return err
}

// transact runs fn in a transaction of several round trips. Like Store.exec, it retries transient
// failures and checks replication. Because of the retries, fn must reset its results on each call,
// and they are valid only after the commit. If fn returns an abortError, transact rolls back and
// returns the wrapped error.
func (s *Store) transact(ctx context.Context, p *pool, fn func(context.Context, pgx.Tx) error) error {
	runTx := postgresTx
	if s.dialect == Cockroach {
		runTx = cockroachTx
	}
	var aborted error
	err := s.retry(ctx, p, writes, func(ctx context.Context, t *txn) error {
		aborted = nil
		err := runTx(ctx, t.conn, t.guarded(fn))
		var abort abortError
		if !errors.As(err, &abort) {
			return t.finish(ctx, err)
		}
		// fn aborted because of something that it read, such as a row showing that the change is
		// already applied. If that row has not reached the standby, a failover could lose it and
		// make the answer wrong. Run an empty batch of reads, only for its replication check.
		if err := t.run(ctx, reads); err != nil {
			return err
		}
		aborted = abort.error
		return nil
	})
	return errors.Join(err, aborted)
}

// guarded adds two steps to fn. Before it, the session settings are applied if the connection goes
// through a pooler. After it, on PostgreSQL, sqlGuard checks that the server has not restarted or
// failed over.
func (t *txn) guarded(fn func(context.Context, pgx.Tx) error) func(context.Context, pgx.Tx) error {
	return func(ctx context.Context, tx pgx.Tx) error {
		if behindPooler(tx.Conn()) {
			if err := t.s.send(ctx, tx, []query{t.pool.setLocal}); err != nil {
				return err
			}
		}
		if err := fn(ctx, tx); err != nil || t.s.dialect != Postgres {
			return err
		}
		err := t.s.send(ctx, tx, []query{t.guard(writes)})
		if sqlState(err) == inFailedTransaction {
			return nil // fn ignored a failed statement; COMMIT will roll back, and postgresTx requests a retry
		}
		return err
	}
}

// abortError makes transact roll back without retrying.
type abortError struct{ error }

func (e abortError) Unwrap() error { return e.error }
