package inbox

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// sqliteRollbackCodes are NOMEM, INTERRUPT, IOERR and FULL, after which SQLite may roll back by itself.
var sqliteRollbackCodes = []int{7, 9, 10, 13}

// markInDoubtIfTxEnded checks whether the handler ended the inbox's transaction. If so, it puts the
// event in doubt by inserting a record without an outcome, and returns ErrUnfinished. Otherwise it
// returns nil.
//
// A ROLLBACK in the handler removes the event's record, and the handler's later statements
// autocommit. Without a new record, every delivery would repeat those statements. The inbox cannot
// intercept the ROLLBACK, because the handler uses the driver's transaction directly.
func (a *applyCall) markInDoubtIfTxEnded(ctx context.Context, cause error) error {
	if a.tx.Dialect() == sqltx.DialectSQLite && rolledBackBySQLite(ctx, cause) {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout)
	defer cancel()
	// If the handler ended the transaction and began another, the inbox's savepoint or cursor is gone, and
	// the inbox's statement fails with SQLSTATE 3B001 or 34000. Take that error as proof without calling
	// txEnded, whose query would fail because the error has aborted the new transaction.
	state, _ := sqlState(cause)
	if lost := (state == "3B001" || state == "34000") && !isHandlerError(cause); !lost && !a.txEnded(ctx) {
		return nil
	}
	_, _ = a.tx.Exec(ctx, "ROLLBACK") // fails unless the handler began another transaction
	// err and cause are formatted with %v. If they were wrapped, a retryable database error in them
	// would make the caller run the handler again.
	if err := a.insert(ctx, a.inserted, false, func([]byte) {}); err != nil {
		return fmt.Errorf("the handler ended the transaction, and a redelivery may repeat its effect; "+
			"check its writes before the event is redelivered, and use a savepoint instead of COMMIT or ROLLBACK (%v): %w", err, ErrUnfinished)
	}
	return fmt.Errorf("the handler ran COMMIT or ROLLBACK; use a savepoint instead (%v): %w", cause, ErrUnfinished) //nolint:errorlint // see above
}

// txEnded reports whether statements now run outside the transaction that inserted the record.
func (a *applyCall) txEnded(ctx context.Context) bool {
	if a.tx.Dialect() == sqltx.DialectSQLite {
		return savepoint{a.tx, savepointEvent}.undo(ctx) != nil && a.lacksOutcome(ctx)
	}
	var now dbTime // now() is constant within a transaction
	return a.tx.QueryRow(ctx, a.statements.clock).Scan(&now) == nil && !a.began.Equal(time.Time(now))
}

func (a *applyCall) lacksOutcome(ctx context.Context) bool {
	var r record
	first := a.inserted[:1] // the records of one transaction have an outcome together
	return a.get(ctx, first, map[string]*record{string(first[0].key): &r}) == nil && r.stored.Outcome == warifu.NoOutcome
}

// rolledBackBySQLite reports whether SQLite, not the handler, may have rolled back after err.
// Cancellation errors count too, because SQLite rolls back an interrupted write.
func rolledBackBySQLite(ctx context.Context, err error) bool {
	code, _ := sqliteCode(err)
	return slices.Contains(sqliteRollbackCodes, code) ||
		ctx.Err() != nil || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}
