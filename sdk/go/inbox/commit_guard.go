package inbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// undoTimeout bounds the cleanup after a handler failure. The caller cannot cancel the cleanup.
const undoTimeout = 5 * time.Second

// commitGuard ensures that a failed handler's writes are not stored, even if the application goes
// on to commit the transaction. On SQLite it uses a savepoint. On other databases a savepoint would
// cost two round trips per event, so the guard instead aborts a failed handler's transaction with a
// "poison" statement, which always fails.
type commitGuard struct {
	savepoint
	poison string
}

func (a *applyCall) newCommitGuard(ctx context.Context) (commitGuard, error) {
	g := commitGuard{savepoint{tx: a.tx}, a.statements.poison}
	if g.poison == "" {
		g.name = savepointEvent
	}
	return g, g.set(ctx)
}

// undo discards the event's writes. It returns an error if they could still be committed. It also
// removes the effect savepoint, which an enclosing event would mistake for its own.
func (g commitGuard) undo(ctx context.Context, effect savepoint) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout)
	defer cancel()
	if g.poison == "" {
		if err := g.savepoint.undo(ctx); err != nil {
			return err
		}
		return g.release(ctx)
	}
	if effect.undo(ctx) == nil {
		_ = effect.release(ctx) // the poison statement reports a failing connection
	}
	switch _, err := g.tx.Exec(ctx, g.poison); {
	case err == nil:
		return errors.New("could not abort the transaction; roll it back and do not commit")
	case isTxAborted(err):
		return nil
	case g.tx.Transaction():
		// The poison statement did not reach the database, most likely because the handler left a
		// result set open. Roll back the whole transaction. This is a last resort, because it also
		// removes any savepoint that the caller could retry from.
		_ = g.tx.Abort(ctx) // even if this fails, the transaction or its connection has ended
		return nil
	default:
		return fmt.Errorf("could not abort the transaction; roll it back and do not commit: %w", err)
	}
}

// forbidCommit guards records that were inserted as succeeded. That saves a batch the update of each row, but a
// handler's own COMMIT would make them final before their effects.
func (a *applyCall) forbidCommit(ctx context.Context) error {
	return a.execCursor(ctx, a.statements.forbidCommit)
}

func (a *applyCall) allowCommit(ctx context.Context) error {
	return a.execCursor(ctx, a.statements.allowCommit)
}

func (a *applyCall) execCursor(ctx context.Context, statement string) error {
	if a.presumed == warifu.NoOutcome {
		return nil
	}
	// A batch can run within another's transaction, so each cursor has its own name.
	const name = "warifu_no_commit"
	if _, err := a.tx.Exec(ctx, strings.Replace(statement, name, fmt.Sprintf("%s_%x", name, a.inserted[0].key[:8]), 1)); err != nil {
		return fmt.Errorf("guard the commit: %w", err)
	}
	return nil
}

// isTxAborted reports whether a statement's error proves that the transaction cannot commit. A "bad
// connection" error does not, because drivers also return it for a busy connection.
func isTxAborted(err error) bool {
	_, fromDatabase := sqlState(err)
	return fromDatabase || errors.Is(err, sql.ErrTxDone)
}

// savepoint is a SQL savepoint. Its methods do nothing if name is empty.
type savepoint struct {
	tx   sqltx.Tx
	name string
}

func (s savepoint) set(ctx context.Context) error {
	return s.exec(ctx, "set a savepoint", savepointSet)
}

func (s savepoint) undo(ctx context.Context) error {
	return s.exec(ctx, "roll back to the savepoint", savepointUndo)
}

func (s savepoint) release(ctx context.Context) error {
	return s.exec(ctx, "release the savepoint", savepointRelease)
}

func (s savepoint) exec(ctx context.Context, action, statement string) error {
	if s.name == "" {
		return nil
	}
	if _, err := s.tx.Exec(ctx, strings.Replace(statement, savepointEvent, s.name, 1)); err != nil {
		return fmt.Errorf("%s: %w", action, err)
	}
	return nil
}
