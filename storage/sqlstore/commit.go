package sqlstore

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storetime"
)

// serverChangedSetting does not exist. Reading it is how plain SQL aborts a
// transaction with a message that explains itself in the database's log.
const serverChangedSetting = "warifu.retrying_after_restart_or_failover"

// sqlGuard ends every PostgreSQL transaction. It does three things:
//
// It aborts on a server other than $1, whose history is not verified yet.
//
// It returns the ID and WAL position of a transaction that wrote.
//
// With $2 it makes the commit wait for synchronous standbys even if the
// transaction only read. A commit whose wait was cancelled is visible on the
// primary alone. WAL is replicated in order, so a later commit that reaches the
// standbys proves that everything it read is there too.
var sqlGuard = text{postgres: `SELECT
  CASE WHEN pg_postmaster_start_time() <> $1::TIMESTAMPTZ THEN current_setting('` + serverChangedSetting + `') END,
  CASE WHEN $2::BOOL AND current_setting('synchronous_standby_names') <> '' THEN pg_logical_emit_message(true, 'warifu', '') IS NULL END,
  x.id, CASE WHEN x.id IS NOT NULL AND $1::TIMESTAMPTZ IS NOT NULL THEN (pg_current_wal_insert_lsn() - '0/0')::INT8 END, now()
FROM (SELECT pg_current_xact_id_if_assigned()::TEXT::INT8 AS id OFFSET 0) AS x`}

var sqlCommit = text{postgres: "COMMIT"}

var errNotReplicated = errors.New("the commit did not reach the synchronous standbys")

// noteMissedReplication flags a connection whose wait for standbys was
// cancelled. PostgreSQL reports that commit as a success with a warning. The
// routine's name does not depend on the message language.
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
	server    claim.Time // the start time of the verified server; 0: history is not tracked
	write     walWrite
	bounds    storetime.Bounds // limits on the database time that the statements use; set by exec
	ambiguous bool             // an earlier try may have committed
}

// run sends queries as one transaction in one round trip. nil means that the
// transaction is durable, and so is what it read unless e is peeks.
func (t *txn) run(ctx context.Context, e effect, queries ...query) error {
	switch {
	case behindPooler(t.conn.Conn()):
		queries = slices.Concat([]query{t.pool.begin, t.pool.setLocal}, queries, []query{t.guard(e), {sql: sqlCommit}})
	case t.s.dialect == Postgres:
		queries = append(slices.Clip(queries), t.guard(e))
	}
	return t.finish(ctx, t.s.send(ctx, t.conn, queries))
}

func (t *txn) guard(e effect) query {
	return query{sql: sqlGuard, args: []any{instant(t.server), e != peeks}, row: func(r row) error {
		_, _ = r.value(), r.value()
		t.write = walWrite{xid: r.int8(), lsn: r.int8(), at: r.time()}
		return r.end()
	}}
}

// finish takes the database's verdict on a guarded transaction and returns the
// store's.
func (t *txn) finish(ctx context.Context, err error) error {
	pg := t.conn.Conn().PgConn()
	missed := pg.CustomData()[flagNotReplicated] != nil
	delete(pg.CustomData(), flagNotReplicated)
	if err != nil && !pg.IsClosed() && pg.TxStatus() != 'I' {
		_ = pg.Exec(ctx, "ROLLBACK").Close() // if this fails, the pool drops the connection
	}
	switch {
	case serverChanged(err):
		if err := t.s.verifyHistory(ctx, t.conn); err != nil {
			return notSentError{err}
		}
		return notSentError{errServerChanged}
	case missed:
		return errNotReplicated
	case err == nil && !t.s.history.acknowledge(t.server, t.write):
		return errServerChanged
	}
	return err
}
