package inbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// Inbox remembers events in a table of the caller's database. It is safe for
// concurrent use; the transactions given to it are not.
type Inbox struct {
	cfg        Config
	tenant     string
	statements map[sqltx.Dialect]statements // read only
}

// Errors of this package beside those of package warifu.
var (
	// ErrNoTransaction: Apply was given a pool, or a connection outside of a
	// transaction. A bug of the caller, as is ErrNoDatabase.
	ErrNoTransaction = sqltx.ErrNoTransaction
	ErrNoDatabase    = sqltx.ErrNoDatabase
	// ErrUnfinished: the record has no outcome, so somebody committed a transaction
	// while its handler ran; most likely the handler itself. Nobody knows what of
	// the effect is there. It matches [warifu.ErrInDoubt]: do not act, look at the
	// effect, and delete the row or set its outcome (1 succeeded, 2 rejected).
	ErrUnfinished = fmt.Errorf("the record has no outcome: its transaction was committed while the handler ran: %w", warifu.ErrInDoubt)
	errNoHandler  = invalid("handler", "a function")
	// errMoved: the record went away whenever it was looked at.
	errMoved = errors.New("the record was there and gone again; run the transaction again")
)

// Handler makes the effect, in the transaction that Apply was given. What it
// returns decides the event:
//
//   - a Completion and no error: stored, and replayed to every duplicate;
//   - [warifu.Reject], or a Completion that is REJECTED: refused for good, stored
//     and replayed likewise. It must not have changed anything, unless
//     Config.UndoRejected is set;
//   - any other error, or a panic: nothing has happened, and nothing stays.
//
// It must not end the transaction, and must close the rows it reads; ctx ends when
// it returns. A Reject counts only where the handler says so
// itself: what it had from the Run or Do of another event is any other error.
type Handler func(ctx context.Context) (warifu.Completion, error)

// insertTries bounds how often Apply looks for a record that comes and goes.
const insertTries = 3

// Config returns the inbox's configuration, with the defaults filled in.
func (in *Inbox) Config() Config { return in.cfg }

// ForTenant returns an inbox for the events of one tenant, in the same table. The
// same event of two tenants is two events; [New] returns the inbox of the tenant
// "". The name is 1-128 characters of [A-Za-z0-9._/-].
func (in *Inbox) ForTenant(name string) (*Inbox, error) {
	if !word.MatchString(name) {
		return nil, fmt.Errorf("inbox: %w", invalid("tenant", "1-128 characters of [A-Za-z0-9._/-]"))
	}
	other := *in
	other.tenant = name
	return &other, nil
}

// Apply runs handler when the event is new, and stores its outcome with it: both
// are in tx, and are committed or rolled back together by the caller.
//
// No error means: commit. Result then says, of the time after the commit, whether
// this call made the effect (Applied), or an earlier transaction did (Replayed),
// and what was stored. Ack the message after the commit. Outcome REJECTED is no
// error here, because it has to be committed too. Commit after a duplicate as well:
// see "Synchronous replication" in the package documentation.
//
// An error means: roll back, and do not ack. A commit all the same leaves nothing
// that the handler did: on PostgreSQL and CockroachDB the transaction can only be
// rolled back after its handler failed, on SQLite the handler's changes are undone.
//
//   - [warifu.ErrMismatch]: the event ID is known with other content. Dead-letter
//     the message.
//   - [warifu.ErrTooOld], for an unknown event with a Time: it may have been known
//     and forgotten. Route it to review.
//   - [warifu.ErrInDoubt] with [ErrUnfinished]: see there.
//   - [warifu.ErrInvalid]: the event, or what the handler returned, breaks a limit.
//   - [IsRetryable]: run the whole transaction again, as [Run] does.
//   - otherwise the handler's or the driver's own error.
//
// [Disposition] says what that means for the message.
//
// While another transaction works on the same event, Apply waits for its end: as
// long as ctx and the connection's lock_timeout or busy_timeout allow.
func (in *Inbox) Apply(ctx context.Context, tx sqltx.Tx, e warifu.Event, handler Handler) (warifu.Result, error) {
	a := application{in: in, tx: tx, event: &e}
	result, err := a.apply(ctx, handler)
	if err != nil {
		return warifu.Result{}, fmt.Errorf("inbox: %w", err)
	}
	return result, nil
}

func (a *application) apply(ctx context.Context, handler Handler) (warifu.Result, error) {
	in, tx, e := a.in, a.tx, a.event
	if err := checkEvent(e); err != nil {
		return warifu.Result{}, err
	}
	if handler == nil {
		return warifu.Result{}, errNoHandler
	}
	if err := tx.Check(ctx); err != nil {
		return warifu.Result{}, err //nolint:wrapcheck // Apply wraps it
	}
	digests, err := encodeDigests(e.Digests)
	if err != nil {
		return warifu.Result{}, fmt.Errorf("write the digests: %w", err)
	}
	a.statements, a.key = in.statements[tx.Dialect()], keyHash(in.tenant, e)
	for range insertTries {
		result, err := a.first(ctx, digests, handler)
		if !errors.Is(err, sql.ErrNoRows) {
			return result, err
		}
		found, err := a.get(ctx)
		if err == nil {
			return found.replay(e.Digests)
		}
		if !errors.Is(err, sql.ErrNoRows) {
			return warifu.Result{}, fmt.Errorf("read the record: %w", err)
		}
	}
	return warifu.Result{}, errMoved
}

// application is one Apply under way.
type application struct {
	in         *Inbox
	tx         sqltx.Tx
	statements statements
	key        []byte
	event      *warifu.Event
	// synchronous is set once the database has reported a synchronous standby.
	synchronous bool
}

// first runs the handler when the event is new, and is sql.ErrNoRows otherwise.
// Whatever ends it early, a panic too, leaves nothing to be committed.
func (a *application) first(ctx context.Context, digests string, handler Handler) (result warifu.Result, err error) {
	g, err := a.guard(ctx)
	if err != nil {
		return warifu.Result{}, err
	}
	kept := false
	defer func() {
		if !kept {
			err = errors.Join(err, g.undo(ctx))
		}
	}()
	var now instant
	err = a.tx.QueryRow(ctx, a.statements.insert,
		a.key, a.in.tenant, a.event.Consumer, a.event.ID, digests, a.in.cfg.Retention.Microseconds()).Scan(&now, &a.synchronous)
	if errors.Is(err, sql.ErrNoRows) {
		kept = true // there is nothing to undo, and the transaction can go on
		return warifu.Result{}, errors.Join(sql.ErrNoRows, g.release(ctx))
	}
	if err != nil {
		return warifu.Result{}, fmt.Errorf("insert the record: %w", err)
	}
	if refused := checkTime(a.event.Time, time.Time(now), a.in.cfg.Retention+grace); refused != nil {
		return warifu.Result{}, refused
	}
	stored, err := a.run(ctx, handler)
	if err != nil {
		return warifu.Result{}, err
	}
	stored.CompletedAt = time.Time(now)
	if err := g.release(ctx); err != nil {
		return warifu.Result{}, err
	}
	kept = true
	return warifu.Result{Stored: stored, Applied: true, Accepted: true}, nil
}

// run runs the handler and completes the record.
func (a *application) run(ctx context.Context, handler Handler) (warifu.Stored, error) {
	undo := savepoint{tx: a.tx}
	if a.in.cfg.UndoRejected {
		undo.name = savepointEffect
	}
	if err := undo.set(ctx); err != nil {
		return warifu.Stored{}, err
	}
	done, err := call(ctx, handler)
	if refused, ok := rejection(err); ok {
		done, err = refused, nil
	}
	if err != nil {
		return warifu.Stored{}, &handled{err}
	}
	if err := checkCompletion(&done); err != nil {
		return warifu.Stored{}, err
	}
	if done.Outcome == warifu.Rejected {
		if err := undo.undo(ctx); err != nil {
			return warifu.Stored{}, err
		}
	}
	if err := undo.release(ctx); err != nil {
		return warifu.Stored{}, err
	}
	return a.complete(ctx, &done)
}

// call ends the handler's context with the handler: rows of database/sql that it
// left open are closed by that, and would otherwise hold the transaction's end up.
func call(ctx context.Context, handler Handler) (warifu.Completion, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return handler(ctx)
}
