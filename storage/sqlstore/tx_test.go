package sqlstore_test

import (
	"context"
	"errors"
	"testing"

	"github.com/cockroachdb/cockroach-go/v2/crdb/crdbpgxv5"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// writeSkewFixture is a table with two doctors on duty, of whom one must stay. Each signs off if it
// sees both. If they do so concurrently under SERIALIZABLE, PostgreSQL fails one of the COMMITs.
type writeSkewFixture struct {
	t    *testing.T
	url  string
	pool *pgxpool.Pool
}

func newWriteSkewFixture(t *testing.T) *writeSkewFixture {
	t.Helper()
	url, _, err := testdb.Shared(t).Schema(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	pool, err := pgxpool.New(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	_, err = pool.Exec(t.Context(), "CREATE TABLE doctors (id INT8 PRIMARY KEY, on_duty BOOL NOT NULL); INSERT INTO doctors VALUES (1, true), (2, true)")
	if err != nil {
		t.Fatal(err)
	}
	return &writeSkewFixture{t, url, pool}
}

// signOff takes a doctor off duty unless it is the last one.
func signOff(ctx context.Context, tx pgx.Tx, id int) error {
	var n int
	if err := tx.QueryRow(ctx, "SELECT count(*) FROM doctors WHERE on_duty").Scan(&n); err != nil {
		return err
	}
	if n < 2 {
		return nil
	}
	_, err := tx.Exec(ctx, "UPDATE doctors SET on_duty = false WHERE id = $1", id)
	return err
}

// commitConflictingSignOff signs the second doctor off in a separate transaction.
func (w *writeSkewFixture) commitConflictingSignOff() {
	w.t.Helper()
	err := pgx.BeginTxFunc(w.t.Context(), w.pool, pgx.TxOptions{IsoLevel: pgx.Serializable}, func(tx pgx.Tx) error {
		return signOff(w.t.Context(), tx, 2)
	})
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *writeSkewFixture) onDuty(id int) (on bool) {
	w.t.Helper()
	if err := w.pool.QueryRow(w.t.Context(), "SELECT on_duty FROM doctors WHERE id = $1", id).Scan(&on); err != nil {
		w.t.Fatal(err)
	}
	return on
}

func (w *writeSkewFixture) store() *sqlstore.Store {
	w.t.Helper()
	return openStore(w.t, w.url, nil, 0, nil)
}

// This is why the store has its own transaction runner for PostgreSQL.
func TestExecuteTxLosesCommitsOnPostgres(t *testing.T) {
	t.Parallel()
	w := newWriteSkewFixture(t)
	err := crdbpgx.ExecuteTx(t.Context(), w.pool, pgx.TxOptions{IsoLevel: pgx.Serializable}, func(tx pgx.Tx) error {
		err := signOff(t.Context(), tx, 1)
		w.commitConflictingSignOff()
		return err
	})
	if err != nil {
		t.Fatalf("ExecuteTx now reports the failed commit (%v): check whether our own runner is still needed", err)
	}
	if !w.onDuty(1) || w.onDuty(2) {
		t.Fatal("want only the second doctor signed off; otherwise no commit was lost")
	}
}

func TestPostgresTxReturnsAFailedCommit(t *testing.T) {
	t.Parallel()
	w := newWriteSkewFixture(t)
	conn, err := w.pool.Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Release()
	err = sqlstore.PostgresTx(t.Context(), conn, func(ctx context.Context, tx pgx.Tx) error {
		err := signOff(ctx, tx, 1)
		w.commitConflictingSignOff()
		return err
	})
	var pg *pgconn.PgError
	if !errors.As(err, &pg) || pg.Code != "40001" {
		t.Fatalf("error %v, want a serialization failure", err)
	}
	if !w.onDuty(1) || w.onDuty(2) {
		t.Fatal("want only the second doctor signed off")
	}
}

func TestTransactRetriesAfterASerializationFailure(t *testing.T) {
	t.Parallel()
	w, tries := newWriteSkewFixture(t), 0
	err := w.store().Transact(t.Context(), func(ctx context.Context, tx pgx.Tx) error {
		err := signOff(ctx, tx, 1)
		if tries++; tries == 1 {
			w.commitConflictingSignOff()
		}
		return err
	})
	if err != nil || tries != 2 {
		t.Fatalf("%d tries, error %v; want 2 and none", tries, err)
	}
	if !w.onDuty(1) || w.onDuty(2) {
		t.Fatal("want only the second doctor signed off")
	}
}

// After a failed statement, PostgreSQL turns COMMIT into a rollback without returning an error.
func TestTransactRetriesACommitThatRolledBack(t *testing.T) {
	t.Parallel()
	w, tries := newWriteSkewFixture(t), 0
	err := w.store().Transact(t.Context(), func(ctx context.Context, tx pgx.Tx) error {
		err := signOff(ctx, tx, 1)
		if tries++; tries == 1 {
			if _, err := tx.Exec(ctx, "SELECT 1/0"); err == nil {
				t.Error("a division by zero succeeded")
			}
		}
		return err // ignores the failed statement
	})
	if err != nil || tries != 2 || w.onDuty(1) {
		t.Fatalf("%d tries, error %v, on duty: %v; want 2, none, and not", tries, err, w.onDuty(1))
	}
}

func TestTransactDoesNotRetryAPermanentError(t *testing.T) {
	t.Parallel()
	w, tries := newWriteSkewFixture(t), 0
	err := w.store().Transact(t.Context(), func(ctx context.Context, tx pgx.Tx) error {
		tries++
		if err := signOff(ctx, tx, 1); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, "SELECT no_such_column FROM doctors")
		return err
	})
	if tries != 1 || !errors.Is(err, storage.ErrUnavailable) || errors.Is(err, storage.ErrUnknown) || !w.onDuty(1) {
		t.Fatalf("%d tries, error %v; want 1 try, ErrUnavailable and nothing applied", tries, err)
	}
}
