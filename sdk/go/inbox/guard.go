package inbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/warifu/warifu/sdk/go/sqltx"
)

// undoTimeout bounds making a failed handler's work impossible to commit, which
// does not end with the caller's context.
const undoTimeout = 5 * time.Second

// commitGuard makes sure that a commit after an error leaves nothing of an event. SQLite
// has a savepoint, which costs it nothing. Elsewhere that would be two more trips
// for every event, so the transaction is spoiled instead when something failed.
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

// undo returns an error when something of the event may still be committed.
func (g commitGuard) undo(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout)
	defer cancel()
	if g.poison == "" {
		if err := g.savepoint.undo(ctx); err != nil {
			return err
		}
		return g.release(ctx)
	}
	switch _, err := g.tx.Exec(ctx, g.poison); {
	case err == nil:
		return errors.New("could not abort the transaction; roll it back and do not commit")
	case isTxAborted(err):
		return nil
	case g.tx.Transaction():
		// The statement has not reached the database, most likely because the handler
		// left rows open. Not the first choice: whoever retries from a savepoint of
		// their own can do so in a spoiled transaction, and not in one that is gone.
		_ = g.tx.Abort(ctx) // it is over either way, or its connection is
		return nil
	default:
		return fmt.Errorf("could not abort the transaction; roll it back and do not commit: %w", err)
	}
}

// isTxAborted says that after this error of a statement nothing can be committed. Only
// the database's own answer says so: a driver calls a connection bad that is busy.
func isTxAborted(err error) bool {
	_, fromDatabase := sqlState(err)
	return fromDatabase || errors.Is(err, sql.ErrTxDone)
}

// savepoint is a place that a transaction can be taken back to; nothing without a
// name.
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
