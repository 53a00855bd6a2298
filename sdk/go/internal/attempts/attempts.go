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
	"github.com/warifu/warifu/sdk/go/internal/leases"
	"github.com/warifu/warifu/sdk/go/internal/progress"
	"github.com/warifu/warifu/sdk/go/internal/tables"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// suffix is appended to the consumer name in a side row. A real consumer name
// cannot contain "#", so that row never collides with an event's record.
const suffix = "#attempts"

//go:embed queries
var files embed.FS

// Rows are the side rows of distinct events. Each method has its own transaction. None retries a failed commit, which
// could count an attempt twice.
type Rows[T any] struct {
	Inbox  *inbox.Inbox
	DB     sqltx.DB[T]
	Events []leases.Key
}

// Begin applies each event's gate. Unless that defers the attempt, the attempt counts as a crash until Save, Withdraw or Delete.
func (r Rows[T]) Begin(ctx context.Context, gates ...*progress.Claim) error {
	return r.update(ctx, func(i int, s *state, now int64) bool { return s.begin(gates[i], now) })
}

// Join numbers an attempt at the only event. It has failed without a call of Begin, and Save can then report it.
func (r Rows[T]) Join(ctx context.Context) (found progress.Progress, err error) {
	err = r.update(ctx, func(_ int, s *state, now int64) bool {
		s.attempt++
		found = s.progress(now)
		return true
	})
	return found, err
}

// Save reports that the only event's attempt with this number has failed.
func (r Rows[T]) Save(ctx context.Context, attempt int64, f *progress.Failure) error {
	return r.update(ctx, func(_ int, s *state, now int64) bool { return s.fail(attempt, f, now) })
}

// Withdraw ends attempts that have neither completed nor failed their events.
func (r Rows[T]) Withdraw(ctx context.Context) error {
	return r.update(ctx, func(_ int, s *state, _ int64) bool {
		s.crashes--
		return s.crashes >= 0
	})
}

// Delete follows the events' completion.
func (r Rows[T]) Delete(ctx context.Context) error {
	return r.transact(ctx, func(tx sqltx.Tx) (bool, error) {
		keys := r.keys()
		if len(keys) > 1 { // a DELETE locks its rows in any order
			if _, err := r.lock(ctx, tx, keys); err != nil {
				return false, err
			}
		}
		_, err := tx.Exec(ctx, r.statement("delete", tx), tables.Blobs(tx.Dialect(), keys))
		return true, err
	})
}

// update locks the rows, and writes those for which change returns true.
func (r Rows[T]) update(ctx context.Context, change func(event int, s *state, now int64) bool) error {
	return r.transact(ctx, func(tx sqltx.Tx) (bool, error) {
		keys := r.keys()
		states, err := r.lock(ctx, tx, keys)
		if err != nil {
			return false, err
		}
		var changed [][]byte
		var crashes, texts []string
		for i, key := range keys {
			if s := states[string(key)]; change(i, &s, time.Now().UnixMilli()) {
				changed, crashes, texts = append(changed, key), append(crashes, strconv.FormatInt(s.crashes, 10)), append(texts, s.encode())
			}
		}
		if changed == nil {
			return false, nil
		}
		_, err = tx.Exec(ctx, r.statement("put", tx), append([]any{tables.Blobs(tx.Dialect(), changed)}, tables.Rows(tx.Dialect(), crashes, texts)...)...)
		return true, err
	})
}

// lock creates the rows that are missing, and returns all by their keys.
func (r Rows[T]) lock(ctx context.Context, tx sqltx.Tx, keys [][]byte) (map[string]state, error) {
	var consumers, ids []string
	for _, e := range r.Events {
		// The inbox has not validated the event ID yet, so it may not be valid text.
		id := strings.ToValidUTF8(strings.ReplaceAll(e.EventID, "\x00", "\uFFFD"), "\uFFFD")
		consumers, ids = append(consumers, e.Consumer+suffix), append(ids, id)
	}
	args := []any{tables.Blobs(tx.Dialect(), keys), r.Inbox.Tenant(), r.Inbox.Config().Retention.Microseconds()}
	args = append(args, tables.Rows(tx.Dialect(), consumers, ids)...)
	states := make(map[string]state, len(keys))
	return states, tables.Each(ctx, tx, r.statement("lock", tx), args, func(row sqltx.Row) error {
		var key []byte
		var crashes int64
		var text string
		err := row.Scan(&key, &crashes, &text)
		states[string(key)] = decode(crashes, text)
		return err
	})
}

func (r Rows[T]) transact(ctx context.Context, fn func(sqltx.Tx) (commit bool, err error)) error {
	if len(r.Events) == 0 {
		return nil
	}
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

func (r Rows[T]) transactOnce(ctx context.Context, fn func(sqltx.Tx) (bool, error)) (retry bool, err error) {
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

func (r Rows[T]) keys() [][]byte {
	keys := make([][]byte, len(r.Events))
	for i, e := range r.Events {
		keys[i] = tables.InboxKey(r.Inbox.Tenant(), e.Consumer+suffix, e.EventID)
	}
	return keys
}

func (r Rows[T]) statement(name string, tx sqltx.Tx) string {
	if tx.Dialect() == sqltx.DialectSQLite {
		name += ".sqlite"
	}
	queries := tables.Set{Files: files}
	return strings.Replace(queries.ReadStatement("queries/"+name+".sql"), inbox.DefaultTable, r.Inbox.Config().Table, 1)
}
