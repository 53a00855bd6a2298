package inbox

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// undoMethod is how the writes of a handler that rejects its event are undone.
type undoMethod uint8

const (
	undoNothing undoMethod = iota
	// undoToGuard rolls back to the commit guard's savepoint, and inserts the record again. SQLite
	// keeps its write lock meanwhile, so no other delivery can come between.
	undoToGuard
	// undoTransaction leaves the rollback to Run, which stores the rejection in a second
	// transaction. An accepted event then needs no further round trip and no subtransaction.
	undoTransaction
	// undoToSavepoint wraps the handler in a savepoint, because the caller's transaction has other work.
	undoToSavepoint
)

// undoMethod chooses the method. ownTx means that the transaction holds nothing but the events.
func (in *Inbox) undoMethod(dialect sqltx.Dialect, ownTx bool, events int) undoMethod {
	switch {
	case in.cfg.KeepRejectedWrites:
		return undoNothing
	case dialect == sqltx.DialectSQLite && events == 1:
		return undoToGuard
	case ownTx:
		return undoTransaction
	}
	return undoToSavepoint
}

// errRollBack makes Run roll back its transaction, which is still open, and go on without applyCall.culprits.
var errRollBack = errors.New("the transaction must be rolled back")

// undoRejected undoes the handler's writes for the transaction's only event.
func (a *applyCall) undoRejected(ctx context.Context) error {
	if a.undo == undoToSavepoint {
		return a.effect.undo(ctx)
	}
	if err := (savepoint{a.tx, savepointEvent}).undo(ctx); err != nil {
		return err
	}
	if err := a.insert(ctx, a.inserted, false, func([]byte) {}); err != nil {
		return fmt.Errorf("insert the record again: %w", err)
	}
	return nil
}

// checkTxOpen returns an error if the connection or the transaction has ended. A handler can mistake
// a lost connection for a reason to reject its event, and a rollback cannot undo what it has committed.
// aborted means that an SQL error, such as a unique violation, has left nothing but a rollback.
func (a *applyCall) checkTxOpen(ctx context.Context) (aborted bool, _ error) {
	if a.tx.Dialect() == sqltx.DialectSQLite {
		return false, savepoint{a.tx, savepointEvent}.undo(ctx)
	}
	var now dbTime // now() is constant within a transaction
	err := a.tx.QueryRow(ctx, a.statements.clock).Scan(&now)
	switch state, _ := sqlState(err); {
	case state == "25P02":
		return true, nil
	case err != nil:
		return false, fmt.Errorf("check the transaction of a rejected or failed event: %w", err)
	case !a.began.Equal(time.Time(now)):
		return false, errors.New("the writes of the rejected or failed event cannot be undone")
	}
	return false, nil
}

// rejectionType is the unexported type of the error that warifu.Reject returns. Matching any
// RejectedError would be wrong: a handler may just be passing on that error from its own call for
// another event, without meaning to reject this one.
var rejectionType = reflect.TypeOf(warifu.Reject(warifu.Completion{}))

// findRejection returns the completion of the first warifu.Reject error in err's tree.
func findRejection(err error) (warifu.Completion, bool) {
	for err != nil {
		if reflect.TypeOf(err) == rejectionType {
			break
		}
		if many, ok := err.(interface{ Unwrap() []error }); ok {
			for _, inner := range many.Unwrap() {
				if c, ok := findRejection(inner); ok {
					return c, true
				}
			}
			return warifu.Completion{}, false
		}
		err = errors.Unwrap(err)
	}
	rejected, ok := errors.AsType[*warifu.RejectedError](err)
	if !ok {
		return warifu.Completion{}, false
	}
	s := rejected.Stored
	return warifu.Completion{Outcome: warifu.Rejected, Body: s.Body, ContentType: s.ContentType, Metadata: s.Metadata}, true
}
