// Package sqltx lets packages inbox and outbox write into a transaction of the
// caller's own, whichever driver it came from, without linking any driver:
//
//	sqltx.Postgres(tx)     // a pgx.Tx on PostgreSQL or CockroachDB
//	sqltx.PostgresSQL(tx)  // a *sql.Tx on PostgreSQL or CockroachDB
//	sqltx.SQLite(tx)       // a *sql.Tx or *sql.Conn on SQLite
//
// What runs in it is committed or rolled back by the caller. Errors of the driver
// are returned as they are, so that the caller's own rules for retrying
// transactions still recognise them. [DB] is where transactions begin, for code
// that runs whole ones.
package sqltx

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
)

// What a Tx is not. Each is a bug of the caller.
var (
	// ErrNoTransaction: a pool, or a connection that is in no transaction: its
	// statements would be committed one by one.
	ErrNoTransaction = errors.New("a transaction is needed, and this is a pool, or a connection outside of one")
	// ErrNoDatabase: a zero Tx.
	ErrNoDatabase = errors.New("a zero sqltx.Tx is no database")
)

// Dialect is the SQL that a database speaks.
type Dialect uint8

// The dialects. CockroachDB speaks DialectPostgres.
const (
	DialectPostgres Dialect = iota + 1
	DialectSQLite
)

// String names the dialect: "postgres", "sqlite".
func (d Dialect) String() string {
	switch d {
	case DialectPostgres:
		return "postgres"
	case DialectSQLite:
		return "sqlite"
	}
	return "unknown"
}

// Row is one row; when there is none, Scan returns an error that matches
// [sql.ErrNoRows], as all drivers in question do.
type Row interface{ Scan(dest ...any) error }

// Rows are rows, one after the other; Close may be called more than once.
type Rows interface {
	Next() bool
	Scan(dest ...any) error
	Err() error
	Close()
}

// Tx is a transaction, or a connection or pool where single statements are
// enough. It is as safe for concurrent use as what it was made of, which for
// transactions is not at all.
type Tx struct {
	dialect  Dialect
	kind     kind
	native   any                             // the driver's value
	begin    beginner                        // of a PostgreSQL or CockroachDB pool
	rollback func(ctx context.Context) error // of a transaction
	queryRow func(ctx context.Context, query string, args ...any) Row
	query    func(ctx context.Context, query string, args ...any) (Rows, error)
	exec     func(ctx context.Context, query string, args ...any) (int64, error)
}

// Dialect is what the database behind the transaction speaks; 0 of a zero Tx.
func (t Tx) Dialect() Dialect { return t.dialect }

// Transaction says that this has a Commit of its own, as a pgx.Tx and a *sql.Tx
// have, or was begun by a [DB].
func (t Tx) Transaction() bool { return t.kind == kindTransaction }

// Check returns nil when statements of t are in a transaction, and otherwise
// [ErrNoTransaction], [ErrNoDatabase], or what the database said. A pool has none
// and a transaction is one, whatever its state; a pgx connection knows its
// status; anything else is checked by up to three statements.
func (t Tx) Check(ctx context.Context) error {
	switch {
	case t.dialect == 0:
		return ErrNoDatabase
	case t.kind == kindPool:
		return ErrNoTransaction
	case t.kind == kindTransaction:
		return nil
	case t.dialect == DialectSQLite:
		return t.checkSQLite(ctx)
	}
	return t.checkPostgres(ctx)
}

// checkSQLite: only outside of a transaction can one begin. BEGIN takes no lock,
// and is not cut short, lest it be left behind.
func (t Tx) checkSQLite(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx)
	if _, err := t.exec(ctx, "BEGIN"); err != nil {
		return nil //nolint:nilerr // that is the good case
	}
	if _, err := t.exec(ctx, "ROLLBACK"); err != nil {
		return errors.Join(ErrNoTransaction, err)
	}
	return ErrNoTransaction
}

// checkPostgres uses the transaction status, from the driver or from CockroachDB's
// session variable. PostgreSQL has no such variable, but rejects a savepoint outside
// a transaction; CockroachDB with autocommit_before_ddl only warns.
func (t Tx) checkPostgres(ctx context.Context) error {
	switch driverStatus(t.native) {
	case statusOpen:
		return nil
	case statusIdle:
		return ErrNoTransaction
	}
	var status string
	switch err := t.queryRow(ctx, "SELECT coalesce(current_setting('transaction_status', true), '')").Scan(&status); {
	case err != nil:
		return fmt.Errorf("read the transaction status: %w", err)
	case status == "Open":
		return nil
	case status != "":
		return ErrNoTransaction
	}
	for _, statement := range []string{"SAVEPOINT warifu_check", "RELEASE SAVEPOINT warifu_check"} {
		_, err := t.exec(ctx, statement)
		if state, ok := errors.AsType[interface {
			error
			SQLState() string
		}](err); ok && state.SQLState() == "25P01" {
			return ErrNoTransaction
		}
		if err != nil {
			return fmt.Errorf("ask whether there is a transaction: %w", err)
		}
	}
	return nil
}

// Abort rolls a transaction back by its own Rollback, also when ctx has ended: the
// caller's Commit then fails. Of anything else it is an error. It is for who must
// make sure that nothing is committed and can no longer run a statement.
func (t Tx) Abort(ctx context.Context) error {
	if t.rollback == nil {
		return errors.New("this has no Rollback of its own")
	}
	return detached(ctx, t.rollback)
}

// ReadCommitted runs do in a READ COMMITTED transaction if t is a PostgreSQL or
// CockroachDB pool, and commits unless do fails. Anything else is passed to do as it
// is. On CockroachDB, reads at this level do not wait for open transactions.
func (t Tx) ReadCommitted(ctx context.Context, do func(Tx) error) error {
	if t.begin == nil {
		return do(t)
	}
	tx, commit, err := t.begin(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Abort(ctx) }() // does nothing after the commit
	if _, err := tx.exec(ctx, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED"); err != nil {
		return err
	}
	if err := do(tx); err != nil {
		return err
	}
	return commit(ctx)
}

// QueryRow runs a statement that returns at most one row.
func (t Tx) QueryRow(ctx context.Context, query string, args ...any) Row {
	return t.queryRow(ctx, query, args...)
}

// Query runs a statement that returns rows, which the caller closes.
func (t Tx) Query(ctx context.Context, query string, args ...any) (Rows, error) {
	return t.query(ctx, query, args...)
}

// Exec runs a statement and returns how many rows it changed.
func (t Tx) Exec(ctx context.Context, query string, args ...any) (int64, error) {
	return t.exec(ctx, query, args...)
}

// kind is what a Tx was made of, as far as its shape tells.
type kind uint8

const (
	kindOther kind = iota // a connection, or somebody's own type
	kindPool
	kindTransaction
)

// kindOf also knows what others build by embedding, as sqlx does.
func kindOf(db any) (kind, func(ctx context.Context) error) {
	switch db := db.(type) {
	case interface {
		Commit(ctx context.Context) error
		Rollback(ctx context.Context) error
	}:
		return kindTransaction, db.Rollback
	case interface {
		Commit() error
		Rollback() error
	}:
		return kindTransaction, func(context.Context) error { return db.Rollback() }
	case interface{ Close() }, interface{ SetMaxOpenConns(n int) }: // of pgx, of database/sql
		return kindPool, nil
	}
	return kindOther, nil
}

// pgx has the shape of a pgx.Tx, *pgx.Conn and *pgxpool.Pool.
type pgx[R Row, Q Rows, C interface{ RowsAffected() int64 }] interface {
	QueryRow(ctx context.Context, query string, args ...any) R
	Query(ctx context.Context, query string, args ...any) (Q, error)
	Exec(ctx context.Context, query string, args ...any) (C, error)
}

// Postgres takes a pgx.Tx, *pgx.Conn or *pgxpool.Pool, on PostgreSQL or
// CockroachDB.
func Postgres[R Row, Q Rows, C interface{ RowsAffected() int64 }](tx pgx[R, Q, C]) Tx {
	kind, rollback := kindOf(tx)
	var begin beginner
	if kind == kindPool {
		begin = pgxBeginner[R, Q, C](tx)
	}
	return Tx{
		dialect:  DialectPostgres,
		native:   tx,
		begin:    begin,
		kind:     kind,
		rollback: rollback,
		queryRow: func(ctx context.Context, query string, args ...any) Row { return tx.QueryRow(ctx, query, args...) },
		query: func(ctx context.Context, query string, args ...any) (Rows, error) {
			rows, err := tx.Query(ctx, query, args...)
			if err != nil {
				return nil, err //nolint:wrapcheck // the driver's error, as promised
			}
			return rows, nil
		},
		exec: func(ctx context.Context, query string, args ...any) (int64, error) {
			done, err := tx.Exec(ctx, query, args...)
			if err != nil {
				return 0, err //nolint:wrapcheck // the driver's error, as promised
			}
			return done.RowsAffected(), nil
		},
	}
}

// SQL is the shape of a *sql.Tx, *sql.Conn and *sql.DB.
type SQL interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// PostgresSQL takes database/sql on PostgreSQL or CockroachDB.
func PostgresSQL(tx SQL) Tx { return overSQL(tx, DialectPostgres) }

// SQLite takes database/sql on SQLite. Its transaction must have begun with
// BEGIN IMMEDIATE: one that reads first and writes later cannot be made to wait
// for another writer, and fails. Drivers have a setting for it ("_txlock=immediate"
// of modernc.org/sqlite); with a *sql.Conn the caller says BEGIN IMMEDIATE itself.
func SQLite(tx SQL) Tx { return overSQL(tx, DialectSQLite) }

func overSQL(tx SQL, d Dialect) Tx {
	kind, rollback := kindOf(tx)
	var begin beginner
	if kind == kindPool && d == DialectPostgres {
		begin = sqlBeginner(tx)
	}
	return Tx{
		dialect:  d,
		native:   tx,
		begin:    begin,
		kind:     kind,
		rollback: rollback,
		queryRow: func(ctx context.Context, query string, args ...any) Row {
			return tx.QueryRowContext(ctx, query, args...)
		},
		query: func(ctx context.Context, query string, args ...any) (Rows, error) {
			rows, err := tx.QueryContext(ctx, query, args...)
			if err != nil {
				return nil, err //nolint:wrapcheck // the driver's error, as promised
			}
			return sqlRows{rows}, nil
		},
		exec: func(ctx context.Context, query string, args ...any) (int64, error) {
			done, err := tx.ExecContext(ctx, query, args...)
			if err != nil {
				return 0, err //nolint:wrapcheck // the driver's error, as promised
			}
			return done.RowsAffected() //nolint:wrapcheck // as above
		},
	}
}

// sqlRows hides the error of Close, which Err tells too.
type sqlRows struct{ *sql.Rows }

func (r sqlRows) Close() { _ = r.Rows.Close() }
