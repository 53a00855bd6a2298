package inbox

import (
	"context"
	"database/sql/driver"
	"errors"
	"io"
	"net"
	"strings"

	"github.com/warifu/warifu/sdk/go/internal/replication"
)

// retryStates are the SQLSTATEs after which the same transaction may succeed when
// it is run again as a whole; two characters are a class. Some leave open whether
// a COMMIT was done: running it again is how one finds out, because the record
// tells.
var retryStates = []string{
	"40001", // serialization failure; on CockroachDB every conflict
	"40003", // CockroachDB: the result is ambiguous
	"40P01", // deadlock
	"55P03", // lock_timeout
	"57P01", // the server is shutting down
	"57P02", // another process of the server crashed
	"57P03", // the server is starting
	"53300", // too many connections
	"08",    // the connection
	"CR000", // CockroachDB's retry code of old
}

// SQLite's primary result codes for "somebody else is writing"; extended codes
// have them in their low byte.
const (
	sqliteBusy   = 5
	sqliteLocked = 6
)

// IsRetryable reports whether the whole transaction can be retried after err. It is true
// for serialization failures, deadlocks, lock timeouts, SQLITE_BUSY, SQLITE_LOCKED,
// connection failures, and commits that the synchronous standby has not confirmed. Such
// an error proves neither that the event was processed nor that the commit failed.
//
// IsRetryable reads SQLSTATEs from the SQLState() string method of pgx and lib/pq errors,
// and SQLite result codes from the Code() int method of modernc.org/sqlite errors.
func IsRetryable(err error) bool {
	if err == nil {
		return false
	}
	if errors.Is(err, replication.ErrUnconfirmed) {
		return true
	}
	if state, ok := stateOf(err); ok {
		return retryState(state)
	}
	if code, ok := sqliteCode(err); ok {
		return code == sqliteBusy || code == sqliteLocked
	}
	return errors.Is(err, errMoved) || connectionLost(err)
}

// sqliteCode returns SQLite's primary result code.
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

// stateOf is what PostgreSQL or CockroachDB answered, if they did.
func stateOf(err error) (string, bool) {
	answer, ok := errors.AsType[interface {
		error
		SQLState() string
	}](err)
	if !ok {
		return "", false
	}
	return answer.SQLState(), true
}

func retryState(state string) bool {
	for _, s := range retryStates {
		if strings.HasPrefix(state, s) {
			return true
		}
	}
	return false
}

// connectionLost: contexts that end look like time-outs of the network too, and
// are no reason to go on.
func connectionLost(err error) bool {
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return false
	}
	_, network := errors.AsType[net.Error](err)
	return network || errors.Is(err, driver.ErrBadConn) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed)
}
