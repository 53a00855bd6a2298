package inbox

import (
	"context"
	"errors"
	"fmt"

	"github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/validate"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// Inbox records processed events in a table of your database. It is safe for
// concurrent use, but the transactions passed to it are not.
type Inbox struct {
	cfg        Config
	tenant     string
	batchMax   int                           // how far RunSweeper may raise cfg.SweepBatch
	statements map[sqltx.Dialect]*statements // read only
}

// Errors that this package returns in addition to those of package warifu.
var (
	// ErrNoTransaction means that Apply was given a pool, or a connection that is not
	// in a transaction. It indicates a bug in the caller.
	ErrNoTransaction = sqltx.ErrNoTransaction
	// ErrNoDatabase means that the caller passed a zero [sqltx.Tx], which is also a bug.
	ErrNoDatabase = sqltx.ErrNoDatabase
	// ErrUnfinished means that the event's record has no outcome. Its transaction was
	// ended while the handler ran, most likely by the handler itself, so the effect
	// may be incomplete. The error matches [warifu.ErrInDoubt]. Do not process the event.
	// Inspect the effect, then delete the row or set its outcome column to 1 (succeeded)
	// or 2 (rejected).
	ErrUnfinished = fmt.Errorf("the record has no outcome because its transaction ended while the handler ran; "+
		"check the effect, then delete the inbox row to run the event again, or set its outcome to 1 to accept it: %w", warifu.ErrInDoubt)
	errNoHandler = validate.FieldError("handler", "a function")
	// errRecordDeleted means that every insert conflicted with an existing record, which was then
	// deleted before Apply could read it.
	errRecordDeleted = errors.New("the record was deleted concurrently; retry the transaction")
)

// Handler processes an event in the transaction that was passed to [Inbox.Apply]. Its
// return values determine the outcome:
//
//   - A Completion with a nil error is stored and replayed to every duplicate.
//   - [warifu.Reject], or a Completion whose outcome is REJECTED, rejects the event
//     permanently. The rejection is also stored and replayed. The handler's changes
//     are undone, unless Config.KeepRejectedWrites is set.
//   - After any other error or a panic, nothing is committed.
//
// The handler must not commit or roll back the transaction, and it must close any rows
// that it opens. ctx is cancelled when it returns. A rejection that the handler passes
// on from another event's Run or Do counts as an ordinary error. The handler must
// wait for every goroutine that uses the transaction.
//
// To undo a part of its work, the handler can use a savepoint, such as pgx's Tx.Begin. If it
// runs a ROLLBACK statement instead, its later writes commit on their own. The inbox then
// returns [ErrUnfinished] to this and all later deliveries. It can do so only once the handler
// has returned, so a concurrent delivery or a crash can still repeat those writes.
type Handler func(ctx context.Context) (warifu.Completion, error)

// Config returns the inbox's configuration, with the defaults filled in.
func (in *Inbox) Config() Config { return in.cfg }

// Tenant returns the name that was passed to [Inbox.ForTenant], or "".
func (in *Inbox) Tenant() string { return in.tenant }

// ForTenant returns an inbox that uses the same table but deduplicates the tenant's
// events separately. The name must be 1-128 characters of [A-Za-z0-9._/-]. The inbox
// that [New] returns uses the tenant "".
func (in *Inbox) ForTenant(name string) (*Inbox, error) {
	if !validate.IsName(name) {
		return nil, fmt.Errorf("inbox: %w", validate.FieldError("tenant", validate.NameLimit))
	}
	other := *in
	other.tenant = name
	return &other, nil
}

// Apply runs handler if the event is new, and stores the outcome in tx. The caller then
// commits or rolls back the record and the handler's changes together.
//
// If the error is nil, commit tx and then acknowledge the message. The Result holds the
// stored outcome, and reports whether this call ran the handler (Applied) or an earlier
// transaction did (Replayed). A REJECTED outcome is not an error here, because it must
// be committed too. Commit after a duplicate as well, for the reason given under
// "Synchronous replication" in the package documentation.
//
// On PostgreSQL and CockroachDB, the handler runs in a savepoint, so that a rejection undoes
// only its changes. That takes two round trips and a subtransaction, which [Run] does not need.
// See "Rejections" in the package documentation.
//
// Acknowledge only if the transaction's Commit method returns nil. After an SQL error outside a
// savepoint, even an ignored one, PostgreSQL rolls back instead of committing. Commit reports that,
// also through database/sql and GORM, but Exec("COMMIT") does not.
//
// If the error is not nil, roll back and do not acknowledge the message. Even a mistaken
// commit stores none of a failed handler's changes: Apply aborts the transaction on
// PostgreSQL and CockroachDB, and undoes the changes on SQLite. The errors are:
//
//   - [warifu.ErrMismatch] if the event ID was used with different content.
//     Dead-letter the message.
//   - [warifu.ErrTooOld] if the event has no record, and its Time is so old that a
//     record may have been deleted. Send the message for review.
//   - [ErrUnfinished], which matches [warifu.ErrInDoubt].
//   - [warifu.ErrInvalid] if the event or the handler's Completion is invalid.
//   - [warifu.ErrUnavailable] if the database's clock and this process's disagree about
//     the event's Time. Redeliver the message later.
//   - An error for which [IsRetryable] is true. Retry the whole transaction, as
//     [Run] does.
//   - Any other error from the handler or the driver.
//
// [Disposition] maps each of them to an action on the message. Prefer it to errors.Is, which
// also matches an error that the handler passed on from another event.
//
// If another transaction is applying the same event, Apply waits for it to finish. The
// wait is limited by ctx and by the connection's lock_timeout or busy_timeout.
func (in *Inbox) Apply(ctx context.Context, tx sqltx.Tx, e warifu.Event, handler Handler) (warifu.Result, error) {
	only := in.newEntry(0, &e)
	err := only.out.Err
	if err == nil && handler == nil {
		err = errNoHandler
	}
	if err == nil {
		a := applyCall{in: in, tx: tx, entries: []*entry{&only}, undo: in.undoMethod(tx.Dialect(), false, 1)}
		if err = a.apply(ctx, singleHandler(handler)); err == nil {
			err = only.out.Err
		}
	}
	if err != nil {
		return warifu.Result{}, fmt.Errorf("inbox: %w", err)
	}
	return only.out.Result, nil
}
