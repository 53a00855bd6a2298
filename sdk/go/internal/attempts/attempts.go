// Package attempts counts how often a handler started on an inbox event without finishing. A crash
// rolls back the event's own record, so the count is a separate row of the inbox table.
package attempts

import (
	"context"
	"embed"
	"fmt"
	"strconv"
	"strings"

	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/internal/tables"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// suffix is appended to the consumer name in the row that holds a count. A real consumer name
// cannot contain "#", so that row never collides with an event's record.
const suffix = "#attempts"

//go:embed queries
var files embed.FS

// Add adds delta to an event's count in a separate transaction, and returns the new count. At 0 or
// below it deletes the row and returns 0. It does not retry a failed commit, which could add delta
// twice. After an error, delta may or may not have been added.
func Add[T any](ctx context.Context, in *inbox.Inbox, db sqltx.DB[T], consumer, id string, delta int) (int, error) {
	for try := 1; ; try++ {
		count, retry, err := add(ctx, in, db, consumer+suffix, id, delta)
		if err == nil {
			return count, nil
		}
		if !retry || try >= in.Config().Attempts || tables.AwaitRetry(ctx, try) != nil {
			return 0, fmt.Errorf("inbox: update the attempt count: %w", err)
		}
	}
}

func add[T any](ctx context.Context, in *inbox.Inbox, db sqltx.DB[T], consumer, id string, delta int) (count int, retry bool, err error) {
	begun, err := db.Begin(ctx)
	if err != nil {
		return 0, inbox.IsRetryable(err), err
	}
	defer func() { _ = begun.Rollback(ctx) }() // does nothing after the commit
	tx, cfg, key := begun.Tx, in.Config(), tables.InboxKey(in.Tenant(), consumer, id)
	// The inbox has not validated the event ID yet, so it may not be valid text.
	text := strings.ToValidUTF8(strings.ReplaceAll(id, "\x00", "\uFFFD"), "\uFFFD")
	err = tx.QueryRow(ctx, statement("add", tx.Dialect(), cfg.Table),
		key, in.Tenant(), consumer, text, strconv.Itoa(delta), cfg.Retention.Microseconds()).Scan(&count)
	if err == nil && count <= 0 {
		_, err = tx.Exec(ctx, statement("delete", tx.Dialect(), cfg.Table), key)
	}
	if err != nil {
		return 0, inbox.IsRetryable(err), err
	}
	return max(count, 0), false, begun.Commit(ctx)
}

func statement(name string, dialect sqltx.Dialect, table string) string {
	if dialect == sqltx.DialectSQLite {
		name += ".sqlite"
	}
	queries := tables.Set{Files: files}
	return strings.Replace(queries.ReadStatement("queries/"+name+".sql"), inbox.DefaultTable, table, 1)
}
