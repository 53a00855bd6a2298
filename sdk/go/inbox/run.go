package inbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/replication"
	"github.com/warifu/warifu/sdk/go/internal/tables"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// Run starts a transaction, calls [Inbox.Apply] and commits. After a retryable error or
// an uncertain commit it tries again, up to Config.Attempts times in total. The handler can
// therefore run more than once, but only one run is committed. It must not have effects
// outside tx, and it must not commit or roll back tx. T is the driver's transaction type
// (see [sqltx.DB]).
//
// If the response to a commit is lost, the retry finds the record. The result is then
// Replayed, even though this call ran the handler. The same happens if another delivery
// overtakes a rejection. See "Rejections" in the package documentation.
//
// If the handler is still running 250 ms after ctx is done, Run closes its connection. See
// "Hung handlers" in the package documentation.
//
// Run returns the same errors as Apply. For a rejected event it returns a
// [*warifu.RejectedError], as [warifu.Client.Do] does. Acknowledge the message if
// Result.Accepted is true, regardless of the error.
func Run[T any](ctx context.Context, in *Inbox, db sqltx.DB[T], e warifu.Event,
	handler func(ctx context.Context, tx T) (warifu.Completion, error),
) (warifu.Result, error) {
	if handler == nil {
		return warifu.Result{}, fmt.Errorf("inbox: %w", errNoHandler)
	}
	single := func(tx T) entriesHandler {
		return singleHandler(func(ctx context.Context) (warifu.Completion, error) { return handler(ctx, tx) })
	}
	result := runBatch(ctx, in, db, []warifu.Event{e}, single)[0]
	return result.Result, result.Err
}

// runTransaction applies the entries in one transaction. It retries after a retryable error or an uncertain
// commit, and returns the last try.
func (b *batch[T]) runTransaction(ctx context.Context, entries []*entry, attempts int) (*applyCall, error) {
	for attempt := 1; ; attempt++ {
		a := &applyCall{in: b.in, entries: entries}
		switch err := b.runOnce(ctx, a); {
		case len(a.culprits) > 0, !IsRetryable(err) && !isUncertainCommit(err):
			return a, err
		case attempt >= attempts:
			return a, fmt.Errorf("%w after %d attempts: %w", errGaveUp, attempt, err)
		case tables.AwaitRetry(ctx, attempt) != nil:
			return a, fmt.Errorf("%w; last transaction error: %w", context.Cause(ctx), err)
		}
	}
}

// runOnce makes one try. If the database uses synchronous replication, it then waits until a standby has the records.
func (b *batch[T]) runOnce(ctx context.Context, a *applyCall) error {
	var accepted [][]byte
	err := transact(ctx, b.db, func(begun sqltx.Begun[T], revoke func()) error {
		a.tx, a.undo = begun.Tx, b.in.undoMethod(begun.Tx.Dialect(), true, len(a.entries))
		if err := a.apply(ctx, supervise(b.handler(begun.Native), revoke)); err != nil {
			return err
		}
		if accepted = keysOf(slices.DeleteFunc(slices.Clone(a.entries), func(e *entry) bool { return !e.out.Accepted })); len(accepted) == 0 {
			return errNothingToCommit
		}
		return nil
	})
	switch {
	case err == errNothingToCommit: //nolint:errorlint // only this function returns it
		return nil
	case err != nil || !a.synchronous:
		return err
	}
	return confirmReplication(ctx, b.db, func(ctx context.Context, tx sqltx.Tx) error {
		locked, err := a.lock(ctx, tx, accepted)
		if err == nil && len(locked) < len(accepted) {
			return sql.ErrNoRows
		}
		return err
	})
}

var errNothingToCommit = errors.New("no event was accepted")

// confirmReplication waits until the synchronous standby has the record. Like the commit, it
// ignores the caller's cancellation.
func confirmReplication[T any](ctx context.Context, db sqltx.DB[T], lock replication.Step) error {
	return replication.Confirm(context.WithoutCancel(ctx), func(ctx context.Context, step replication.Step) error {
		return transact(ctx, db, func(begun sqltx.Begun[T], _ func()) error { return step(ctx, begun.Tx) })
	}, lock)
}

// transact runs fn in a transaction and commits. It rolls back after an error or a panic.
func transact[T any](ctx context.Context, db sqltx.DB[T], fn func(begun sqltx.Begun[T], revoke func()) error) error {
	begun, revoke, err := db.BeginRevocable(ctx)
	if err != nil {
		return fmt.Errorf("begin a transaction: %w", err)
	}
	committed := false
	defer func() {
		if !committed {
			_ = begun.Rollback(ctx) // nothing is committed, even if the rollback fails
		}
	}()
	if err := fn(begun, revoke); err != nil {
		return err
	}
	if err := begun.Commit(ctx); err != nil {
		return &commitError{err}
	}
	committed = true
	return nil
}

// commitError wraps the error of a COMMIT, the only failure whose outcome can be unknown.
type commitError struct{ cause error }

func (e *commitError) Error() string { return "commit: " + e.cause.Error() }
func (e *commitError) Unwrap() error { return e.cause }

// errGaveUp marks the error of a Run that used all its attempts. If that Run was called from
// another Run's handler, the outer one does not retry, which would multiply the attempts.
var errGaveUp = errors.New("gave up")

// isUncertainCommit reports whether a failed commit may have succeeded. It is false if the database
// rejected the transaction's content, as with a deferred constraint. It is also false for a commit
// error that the handler returned, which belongs to another transaction.
func isUncertainCommit(err error) bool {
	if _, ok := errors.AsType[*commitError](err); !ok || isHandlerError(err) {
		return false
	}
	if state, ok := sqlState(err); ok {
		return matchesState(state, serverStates)
	}
	code, _ := sqliteCode(err)
	return code != sqliteConstraint
}
