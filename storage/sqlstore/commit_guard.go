package sqlstore

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/storetime"
)

// A PostgreSQL restart or failover can lose recent commits, and with them claims that were already
// granted. To detect or prevent that, every transaction ends with a guard statement, sqlGuard.

// serverChangedSetting names a setting that does not exist. sqlGuard reads it to abort the
// transaction, and the name explains the error in the database's log.
const serverChangedSetting = "warifu.retrying_after_restart_or_failover"

// raisedBy reports whether a statement aborted its transaction by reading that setting.
func raisedBy(err error, setting string) bool {
	var pg *pgconn.PgError
	return errors.As(err, &pg) && strings.Contains(pg.Message, setting)
}

// sqlGuard is the last statement of every PostgreSQL transaction. It does three things:
//
// It aborts if the database server's start time is not $1, or the claims table's file is not $3.
// A restarted, promoted or restored database must be checked for lost commits before it is used.
//
// If the transaction wrote anything, it returns the transaction's ID and WAL position, so that a
// later check can tell whether this commit was lost.
//
// If $2 is true, it makes even a read-only commit wait for the synchronous standbys. The
// transaction may have read unreplicated data: a commit becomes visible early if its wait for the
// standbys is canceled. WAL is replicated in order, so once this transaction reaches the standbys,
// the data that it read has too.
var sqlGuard = sqlText{postgres: `SELECT
  CASE WHEN ` + callStartTime + ` <> $1::TIMESTAMPTZ OR ` + callClaimsFile + ` <> $3::TEXT
    THEN current_setting('` + serverChangedSetting + `') END,
  CASE WHEN $2::BOOL AND current_setting('synchronous_standby_names') <> '' THEN ` + callMessage + ` IS NULL END,
  x.id, CASE WHEN x.id IS NOT NULL THEN (` + callInsertLSN + ` - '0/0')::INT8 END, now()
FROM (SELECT ` + callTransactionID + `::TEXT::INT8 AS id OFFSET 0) AS x`}

var errNotReplicated = errors.New("the commit did not reach the synchronous standbys")

// noteMissedReplication flags a connection whose commit stopped waiting for the standbys.
// PostgreSQL reports such a commit as a success with a warning. The warning is recognized by the C
// function that raised it, because its text may be translated.
func noteMissedReplication(pg *pgconn.PgConn, n *pgconn.Notice) {
	if n.Routine == "SyncRepWaitForLSN" {
		pg.CustomData()[flagNotReplicated] = true
	}
}

// txn is one try of a transaction on one connection.
type txn struct {
	s         *Store
	pool      *pool
	conn      *pgxpool.Conn
	instance  *instance // the one last checked for lost commits
	write     walWrite
	bounds    storetime.Bounds // the range within which the statements trust the database's clock; set by exec
	ambiguous bool             // an earlier try may have committed
}

// run sends queries as one transaction in one round trip, without retrying. On success the writes
// are durable. So is the data read, unless kind is readsUnconfirmed, which skips sqlGuard's wait
// for the standbys.
func (t *txn) run(ctx context.Context, kind txKind, queries ...query) error {
	if t.s.dialect == Postgres {
		queries = append(slices.Clip(queries), t.guard(kind))
	}
	// Under a table lock, preparing a statement would hold the connection for the full lock timeout.
	// Claims would then fill the pool, and leave no connection for the notes of blocked holders.
	if behindPooler(t.conn.Conn()) || t.s.tableLocked.Load() {
		return t.finish(ctx, t.sendPooled(ctx, queries))
	}
	return t.finish(ctx, t.s.send(ctx, t.conn, queries))
}

func (t *txn) guard(kind txKind) query {
	return query{sql: t.instance.guard, args: []any{timestamp(t.instance.started), kind != readsUnconfirmed, t.instance.file}, row: func(r row) error {
		_, _ = r.value(), r.value()
		t.write = walWrite{xid: r.int8(), lsn: r.int8(), at: r.time()}
		return r.end()
	}}
}

// finish takes the database's error, if any, for a transaction that ended with sqlGuard, and
// returns the error for the store to report. Even a successful commit becomes an error if it did
// not reach the standbys, or ran on a database server that has since been replaced.
func (t *txn) finish(ctx context.Context, err error) error {
	pg := t.conn.Conn().PgConn()
	missed := pg.CustomData()[flagNotReplicated] != nil
	delete(pg.CustomData(), flagNotReplicated)
	if err != nil && !pg.IsClosed() && pg.TxStatus() != 'I' {
		_ = pg.Exec(ctx, "ROLLBACK").Close() // if this fails, the pool drops the connection
	}
	switch {
	case raisedBy(err, serverChangedSetting), mayLackFunction(err) && t.functionsChanged(ctx):
		if err := t.s.verifyHistory(ctx, t.conn); err != nil {
			return notSentError{err}
		}
		return notSentError{errServerChanged}
	case raisedBy(err, outdatedSetting):
		return notSentError{storage.ErrOutdated}
	case missed:
		return errNotReplicated
	case err == nil && !t.s.wal.acknowledge(t.instance, t.write):
		return errServerChanged
	}
	return err
}

// functionsChanged reports whether the transaction's guard no longer suits the database, as after a
// REVOKE or a move to another provider.
func (t *txn) functionsChanged(ctx context.Context) bool {
	if t.s.dialect != Postgres {
		return false
	}
	u, err := findUnavailable(ctx, t.conn.Conn())
	return err == nil && u.guard() != t.instance.guard
}
