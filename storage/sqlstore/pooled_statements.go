package sqlstore

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"
)

// Behind a pooler, lock_timeout applies only inside a transaction that has set it. But pgx describes
// a statement that it has not cached before it sends any of the batch, and that step waits for table
// locks. pgx does not expose its cache, so each pooled connection keeps its own list.

// describedKey names that list in a connection's CustomData.
const describedKey = "warifu.described"

func describedOn(conn *pgx.Conn) map[string]bool {
	data := conn.PgConn().CustomData()
	described, ok := data[describedKey].(map[string]bool)
	if !ok {
		described = map[string]bool{}
		data[describedKey] = described
	}
	return described
}

// noteDescribed follows pgx, which caches a batch's statements unless the batch fails.
func noteDescribed(conn *pgx.Conn, b *pgx.Batch, err error) {
	described := describedOn(conn)
	for _, q := range b.QueuedQueries {
		described[q.SQL] = err == nil
	}
}

// sendPooled sends the queries in a transaction with the store's settings. If one of them must be
// described, the transaction starts in a round trip of its own.
func (t *txn) sendPooled(ctx context.Context, queries []query) error {
	start, described := []query{t.pool.begin, t.pool.setLocal}, describedOn(t.conn.Conn())
	if slices.ContainsFunc(queries, func(q query) bool { return !described[t.s.textOf(q)] }) {
		if err := t.s.send(ctx, t.conn, start); err != nil {
			return err
		}
		start = nil
	}
	return t.s.send(ctx, t.conn, slices.Concat(start, queries, []query{{sql: sqlCommit}}))
}
