// Package attempts keeps the crashes and the retry schedule of an inbox event. A failure or a crash rolls
// back the event's own record, so they are in a side row of the inbox table.
package attempts

import (
	"context"
	"embed"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/internal/progress"
	"github.com/warifu/warifu/sdk/go/internal/tables"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// suffix is appended to the consumer name in a side row. A real consumer name
// cannot contain "#", so that row never collides with an event's record.
const suffix = "#attempts"

//go:embed queries
var files embed.FS

// Row is the side row of one event. Each method has its own transaction. None retries a failed commit, which
// could count an attempt twice.
type Row[T any] struct {
	Inbox             *inbox.Inbox
	DB                sqltx.DB[T]
	Consumer, EventID string
}

// Begin applies the gate. Unless that defers the attempt, the attempt counts as a crash until Save, Withdraw or Delete.
func (r Row[T]) Begin(ctx context.Context, gate *progress.Claim) error {
	return r.update(ctx, func(s *state, now int64) bool { return s.begin(gate, now) })
}

// Join numbers an attempt that has failed without a call of Begin, so that Save can report it.
func (r Row[T]) Join(ctx context.Context) (found progress.Progress, err error) {
	err = r.update(ctx, func(s *state, now int64) bool {
		s.attempt++
		found = s.progress(now)
		return true
	})
	return found, err
}

// Save reports that the attempt with this number has failed.
func (r Row[T]) Save(ctx context.Context, attempt int64, f *progress.Failure) error {
	return r.update(ctx, func(s *state, now int64) bool { return s.fail(attempt, f, now) })
}

// Withdraw ends an attempt whose handler has not run.
func (r Row[T]) Withdraw(ctx context.Context) error {
	return r.update(ctx, func(s *state, _ int64) bool {
		s.crashes--
		return s.crashes >= 0
	})
}

// Delete follows the event's completion.
func (r Row[T]) Delete(ctx context.Context) error {
	return r.transact(ctx, func(tx sqltx.Tx) (bool, error) {
		_, err := tx.Exec(ctx, r.statement("delete", tx), r.key())
		return true, err
	})
}

// update locks the row, and writes it if change returns true.
func (r Row[T]) update(ctx context.Context, change func(s *state, now int64) bool) error {
	// The inbox has not validated the event ID yet, so it may not be valid text.
	id := strings.ToValidUTF8(strings.ReplaceAll(r.EventID, "\x00", "\uFFFD"), "\uFFFD")
	return r.transact(ctx, func(tx sqltx.Tx) (bool, error) {
		var crashes int64
		var text string
		row := tx.QueryRow(ctx, r.statement("lock", tx), r.key(), r.Inbox.Tenant(), r.Consumer+suffix, id, r.Inbox.Config().Retention.Microseconds())
		if err := row.Scan(&crashes, &text); err != nil {
			return false, err
		}
		s := decode(crashes, text)
		if !change(&s, time.Now().UnixMilli()) {
			return false, nil
		}
		_, err := tx.Exec(ctx, r.statement("put", tx), r.key(), strconv.FormatInt(s.crashes, 10), s.encode())
		return true, err
	})
}

func (r Row[T]) transact(ctx context.Context, fn func(sqltx.Tx) (commit bool, err error)) error {
	for try := 1; ; try++ {
		retry, err := r.transactOnce(ctx, fn)
		if err == nil {
			return nil
		}
		if !retry || try >= r.Inbox.Config().Attempts || tables.AwaitRetry(ctx, try) != nil {
			return fmt.Errorf("inbox: update the event's attempts: %w", err)
		}
	}
}

func (r Row[T]) transactOnce(ctx context.Context, fn func(sqltx.Tx) (bool, error)) (retry bool, err error) {
	begun, err := r.DB.Begin(ctx)
	if err != nil {
		return inbox.IsRetryable(err), err
	}
	defer func() { _ = begun.Rollback(ctx) }() // does nothing after the commit
	commit, err := fn(begun.Tx)
	if err != nil || !commit {
		return inbox.IsRetryable(err), err
	}
	return false, begun.Commit(ctx)
}

func (r Row[T]) key() []byte { return tables.InboxKey(r.Inbox.Tenant(), r.Consumer+suffix, r.EventID) }

func (r Row[T]) statement(name string, tx sqltx.Tx) string {
	if tx.Dialect() == sqltx.DialectSQLite {
		name += ".sqlite"
	}
	queries := tables.Set{Files: files}
	return strings.Replace(queries.ReadStatement("queries/"+name+".sql"), inbox.DefaultTable, r.Inbox.Config().Table, 1)
}
