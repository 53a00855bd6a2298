package sqlstore

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/warifu/warifu/storage"
)

// errorClass determines whether and when a call is retried. No class proves that a transaction that
// was sent did not commit. CockroachDB has even returned 40001 for committed transactions
// (cockroachdb/cockroach issues 107658 and 152010).
type class int

const (
	// classPermanent: the statement or the database's configuration is wrong. Do not retry.
	fails class = iota
	// classRolledBack: the database reports a rollback due to contention. Retry after a backoff.
	// The report is trusted only to leave txn.ambiguous unset, which is safe on the supported
	// CockroachDB releases.
	undone
	// classAmbiguous: the transaction may have committed. Retry after a backoff.
	conflict
	// classDisconnected: the connection or its node is gone. Retry at once on another connection.
	broken
	// classStale: a prepared statement predates the schema, or the server changed. Retry at once.
	replan
	// classOverloaded: retry after a longer backoff.
	overloaded
	// classBusy: no connection became free in time. Waiting longer would only grow the queue.
	busy
	// classCorrupt: stored data cannot be read.
	damaged
)

// SQLSTATE codes that need special handling.
const (
	undefinedTable      = "42P01"
	uniqueViolation     = "23505"
	inFailedTransaction = "25P02"
	lockNotAvailable    = "55P03"
	diskFull            = "53100"
	tooManyConnections  = "53300"
	licenseRequired     = "XXC02" // CockroachDB throttles a cluster without a valid licence
)

var classes = map[string]class{
	"40001": undone,   // serialization failure; every retryable error of CockroachDB
	"CR000": undone,   // CockroachDB's retry code before v20
	"40003": conflict, // statement completion unknown: CockroachDB's ambiguous result
	"40P01": undone,   // deadlock of PostgreSQL
	"55P03": undone,   // lock not available
	"57014": broken,   // cancelled by a timeout; a batch does not recover from it on CockroachDB
	"57P01": broken,   // the node is being drained or shut down
	"57P02": broken,   // crash of another backend
	"57P03": broken,   // cannot connect now
	"25006": broken,   // read-only: a standby; another host may be the primary
	"25P03": broken,   // idle in transaction for too long
	"08000": broken, "08001": broken, "08003": broken, "08004": broken, "08006": broken, "08007": broken,
	"08P01": broken,     // every error of PgBouncer
	"08C00": broken,     // CockroachDB's proxy
	"58C01": broken,     // CockroachDB: internal connection failure
	"58C00": overloaded, // range unavailable
	"53100": overloaded, // disk full
	"53200": overloaded, // out of memory
	"53300": overloaded, // too many connections
	"53400": overloaded, // a configured limit
	"XXC02": overloaded, // licence throttling
	"XX000": conflict,   // internal error: mostly a race within the server
	"XX001": damaged,    // data corrupted
	"XX002": damaged,    // index corrupted
	"XXUUU": conflict,   // uncategorized, such as clock skew between nodes
	"26000": replan,     // the prepared statement does not exist
	"42P05": broken,     // the prepared statement exists, but pgx missed the response that created it
}

// stalePlan is the message of SQLSTATE 0A000 after a schema change.
const stalePlan = "cached plan must not change result type"

// classify returns the class of err, and whether the transaction may have reached the database.
func classify(err error) (c class, sent bool) {
	var before notSentError
	sent = !errors.As(err, &before) && !pgconn.SafeToRetry(err)
	var pg *pgconn.PgError
	if errors.As(err, &pg) {
		return classOf(pg), sent
	}
	switch {
	case errors.Is(err, errRow), errors.Is(err, ErrMismatch):
		return fails, sent
	case errors.Is(err, errServerChanged):
		return replan, sent
	case errors.Is(err, errNotReplicated), errors.As(err, new(afterCommitError)):
		return conflict, true
	case errors.Is(err, errPaused), !sent && errors.Is(err, context.DeadlineExceeded):
		return busy, false
	}
	// Everything else is about the connection: closed, reset, timed out.
	return broken, sent
}

// final reports whether this class ends the retries. A call that was already sent keeps waiting for
// a busy pool, because it must find out whether it committed.
func (c class) final(sent bool) bool {
	return c == fails || c == damaged || c == busy && !sent
}

func classOf(pg *pgconn.PgError) class {
	if c, ok := classes[pg.Code]; ok {
		return c
	}
	if pg.Code == "0A000" && strings.Contains(pg.Message, stalePlan) {
		return replan
	}
	return fails
}

// sqlState returns the SQLSTATE of err, or "".
func sqlState(err error) string {
	var pg *pgconn.PgError
	if errors.As(err, &pg) {
		return pg.Code
	}
	return ""
}

// afterCommitError is a failure that followed a successful commit. It hides its
// cause, which may claim that nothing was applied.
type afterCommitError struct{ error }

var errClockChanged = afterCommitError{errors.New("this server's store time differs from that of other servers")}

// storageError wraps a call's last error in the matching storage sentinel.
func outcome(e effect, c class, sent bool, err error) error {
	switch {
	case e.changes() && sent:
		return fmt.Errorf("%w: %w", storage.ErrUnknown, engineError{err})
	case c == damaged, errors.Is(err, errRow):
		return fmt.Errorf("%w: %w", storage.ErrDamaged, engineError{err})
	case c == fails && sent:
		return engineError{err}
	}
	return fmt.Errorf("%w: %w", storage.ErrUnavailable, engineError{err})
}

// engineError hides a database error from errors.Is and errors.As. Callers must not act on SQLSTATE
// codes, or mistake an internal timeout for their own context's. Only the sentinels listed in Is
// still match.
type engineError struct{ cause error }

func (e engineError) Is(target error) bool {
	switch target {
	case storage.ErrBusy:
		return contended(e.cause)
	case storage.ErrFull:
		return sqlState(e.cause) == diskFull || errors.Is(e.cause, target)
	case ErrMismatch, errLocked, storage.ErrNotDurable:
		return errors.Is(e.cause, target)
	}
	return false
}

// contended reports whether err comes from a database that is up and busy.
func contended(err error) bool {
	code := sqlState(err)
	return classes[code] == undone || code == tooManyConnections || code == licenseRequired ||
		errors.Is(err, errPoolFull) || errors.Is(err, errPaused) || errors.Is(err, storage.ErrBusy) || errors.As(err, new(afterCommitError))
}

func (e engineError) Error() string { return e.cause.Error() }
