package inbox

import (
	"context"
	"database/sql/driver"
	"errors"
	"io"
	"net"
	"slices"
	"strings"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/replication"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// retryStates are the SQLSTATEs, or two-character classes, after which a retry of the whole
// transaction may succeed. Some leave the outcome of a COMMIT unknown. A retry is still safe: if
// the commit succeeded, it finds the event in the inbox and skips the handler.
var retryStates = []string{
	"40001", // serialization failure; on CockroachDB every conflict
	"40003", // CockroachDB: the result is ambiguous
	"40P01", // deadlock
	"55P03", // lock_timeout
	"57P01", // the server is shutting down
	"57P02", // another process of the server crashed
	"57P03", // the server is starting
	"53300", // too many connections
	"08",    // connection exception
	"CR000", // CockroachDB's legacy retry code
}

// Sets of SQLSTATE classes. conflictStates indicate a conflict with another transaction.
var (
	conflictStates = []string{"40", "55", "CR"}
	// dataStates blame a value, such as text that the database's encoding lacks.
	dataStates = []string{"22"}
	// serverStates blame the server or session, not the transaction's content.
	serverStates = []string{"08", "25", "40", "53", "55", "57", "58", "CR", "XX"}
)

// SQLite's primary result codes. Extended codes have them in their low byte.
const (
	sqliteBusy       = 5
	sqliteLocked     = 6
	sqliteConstraint = 19
)

// IsRetryable reports whether the whole transaction can be retried after err. It is true
// for serialization failures, deadlocks, lock timeouts, SQLITE_BUSY, SQLITE_LOCKED,
// connection failures, and commits that the synchronous standby has not confirmed. Such
// an error proves neither that the event was processed nor that the commit failed. It is
// false for a handler's connection error if the transaction's own connection still worked.
//
// IsRetryable reads SQLSTATEs from the SQLState() string method of pgx and lib/pq errors,
// and SQLite result codes from the Code() int method of modernc.org/sqlite errors.
func IsRetryable(err error) bool {
	if h, ok := errors.AsType[*handlerError](err); ok {
		return h.retryable
	}
	return isTransient(err)
}

// isRetryableHandlerError decides [IsRetryable] for a handler's error, which may come from another
// database, an HTTP call or a decoder.
func (a *applyCall) isRetryableHandlerError(ctx context.Context, err error) bool {
	if _, fromClient := errors.AsType[*warifu.Error](err); fromClient || errors.Is(err, errGaveUp) || !isTransient(err) {
		return false
	}
	if _, coded := sqliteCode(err); a.tx.Dialect() == sqltx.DialectSQLite {
		return coded
	}
	// A conflict is always retried, even if it happened inside a savepoint and the transaction is
	// still usable. Any other error may come from a different connection that the handler uses. So
	// send a test query in this transaction, and retry only if its own connection is broken.
	if state, _ := sqlState(err); matchesState(state, conflictStates) || errors.Is(err, errRecordDeleted) {
		return true
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout)
	defer cancel()
	_, probe := a.tx.Exec(ctx, a.statements.clock)
	state, _ := sqlState(probe)
	return probe != nil && state != "25P02" // 25P02: the transaction is aborted, but the connection works
}

func isTransient(err error) bool {
	if err == nil {
		return false
	}
	if errors.Is(err, replication.ErrUnconfirmed) {
		return true
	}
	if state, ok := sqlState(err); ok {
		return matchesState(state, retryStates)
	}
	if code, ok := sqliteCode(err); ok {
		return code == sqliteBusy || code == sqliteLocked
	}
	return errors.Is(err, errRecordDeleted) || isConnectionLost(err)
}

func sqliteCode(err error) (int, bool) {
	coded, ok := errors.AsType[interface {
		error
		Code() int
	}](err)
	if !ok {
		return 0, false
	}
	return coded.Code() & 0xff, true
}

func sqlState(err error) (string, bool) {
	dbErr, ok := errors.AsType[interface {
		error
		SQLState() string
	}](err)
	if !ok {
		return "", false
	}
	return dbErr.SQLState(), true
}

func matchesState(state string, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(state, prefix) })
}

// isConnectionLost excludes context errors, which can look like network timeouts.
func isConnectionLost(err error) bool {
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return false
	}
	_, network := errors.AsType[net.Error](err)
	return network || errors.Is(err, driver.ErrBadConn) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed)
}
