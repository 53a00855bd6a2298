package outbox

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/warifu/warifu/sdk/go/sqltx"
)

// Errors returned by the methods of [Outbox].
var (
	// ErrExists means that the outbox already has an event with this ID, which may or may not have
	// been sent. That event is unchanged. The transaction is still usable, but if it repeats the
	// work of an earlier transaction, you should usually roll it back.
	//
	// Do not acknowledge an incoming message as a duplicate because of this error: the existing
	// event may not be replicated yet, so a failover could lose it. Deduplicate with an inbox.
	ErrExists = errors.New("outbox: an event with this ID already exists")
	// ErrNotParked means that no parked event has this ID. An event is parked when the relay gives
	// up on publishing it.
	ErrNotParked = errors.New("outbox: no parked event has this ID")
	// ErrNoTransaction means that Write was given a pool, or a connection that is not in a
	// transaction. The event would be committed even if the change that it describes failed.
	ErrNoTransaction = sqltx.ErrNoTransaction
)

// Config configures an [Outbox].
type Config struct {
	// Table is the name that was passed to [DDL]. It may include a schema, as in
	// "app.events". Default: [DefaultTable].
	Table string
}

// Outbox writes events and manages parked ones. It is safe for concurrent use. In its methods, a
// key is an [Event.Key]: events with the same key are published in commit order.
type Outbox struct {
	postgres, sqlite statements
}

// New validates cfg and returns an outbox. It does not access the database or start any
// goroutines.
func New(cfg Config) (*Outbox, error) {
	cfg.Table = cmp.Or(cfg.Table, DefaultTable)
	if err := table.Check(cfg.Table); err != nil {
		return nil, fmt.Errorf("outbox: %w", err)
	}
	return newWithClocks(cfg.Table, nowPostgres, nowSQLite), nil
}

func newWithClocks(table, postgres, sqlite string) *Outbox {
	return &Outbox{
		postgres: newQueryLoader(sqltx.DialectPostgres, table, postgres).statements(),
		sqlite:   newQueryLoader(sqltx.DialectSQLite, table, sqlite).statements(),
	}
}

func (o *Outbox) statementsFor(db sqltx.Tx) *statements {
	if db.Dialect() == sqltx.DialectSQLite {
		return &o.sqlite
	}
	return &o.postgres
}

// Write adds events to the caller's transaction and returns their IDs in the same order.
// Other transactions that write the same keys block until this one finishes. A call locks
// its keys in sorted order, so two calls cannot deadlock on them.
//
// Write returns [ErrNoTransaction] or [ErrInvalid] before it writes anything. It can also
// return [ErrExists] or a database error. Roll back after an error. You can continue after
// ErrExists only if the call's other events do not matter, because Write does not report
// which of them it wrote.
//
// At REPEATABLE READ and SERIALIZABLE, the second of two transactions with the same key
// gets a serialization failure (40001) when the first commits. Retry that transaction.
func (o *Outbox) Write(ctx context.Context, tx sqltx.Tx, events ...Event) ([]string, error) {
	if err := tx.Check(ctx); err != nil {
		return nil, fmt.Errorf("outbox: write: %w", err)
	}
	all, ids := make([]Event, len(events)), make([]string, len(events))
	var errs []error
	for i := range events {
		var err error
		all[i], err = events[i].prepare()
		ids[i] = all[i].ID
		errs = append(errs, err)
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	slices.SortStableFunc(all, func(a, b Event) int { return strings.Compare(a.Key, b.Key) })
	for i := range all {
		if err := o.insert(ctx, tx, &all[i]); err != nil {
			return nil, fmt.Errorf("outbox: write event %q: %w", all[i].ID, err)
		}
	}
	return ids, nil
}

func (o *Outbox) insert(ctx context.Context, tx sqltx.Tx, e *Event) error {
	headers, err := json.Marshal(e.Headers)
	if err != nil {
		return err
	}
	body := e.Body
	if body == nil {
		body = []byte{} // nil would be stored as NULL
	}
	args := []any{e.ID, e.Key, e.slot(), e.Topic, body, e.ContentType, string(headers), nil}
	if !e.Time.IsZero() {
		args[len(args)-1] = e.Time.UnixMicro()
	}
	if tx.Dialect() == sqltx.DialectSQLite {
		next, err := o.nextPosition(ctx, tx, e.Key)
		if err != nil {
			return err
		}
		args = append(args, next)
	}
	var seq int64
	err = tx.QueryRow(ctx, o.statementsFor(tx).insert, args...).Scan(&seq)
	if errors.Is(err, sql.ErrNoRows) { // also matches pgx.ErrNoRows
		return ErrExists
	}
	return err
}

// nextPosition allocates the key's next sequence number ([Message.Position]) on SQLite. It returns
// nil for an empty key.
func (o *Outbox) nextPosition(ctx context.Context, tx sqltx.Tx, key string) (*int64, error) {
	if key == "" {
		return nil, nil
	}
	var next int64
	err := tx.QueryRow(ctx, o.statementsFor(tx).keyNext, key).Scan(&next)
	return &next, err
}

// ParkedEvent is an event that could not be published. It waits for [Outbox.Requeue] or
// [Outbox.Skip].
type ParkedEvent struct {
	ID, Key, Topic string
	Attempts       int
	Error          string // from the last attempt
	Time           time.Time
	ParkedAt       time.Time
}

const parkedPageMax = 500

// Parked returns up to limit parked events whose IDs sort after the given ID, in ID order.
// Pass "" for the first page. limit is clamped to the range 1-500.
func (o *Outbox) Parked(ctx context.Context, db sqltx.Tx, after string, limit int) ([]ParkedEvent, error) {
	rows, err := db.Query(ctx, o.statementsFor(db).parked, after, min(max(limit, 1), parkedPageMax))
	if err != nil {
		return nil, fmt.Errorf("outbox: list parked events: %w", err)
	}
	defer rows.Close()
	var all []ParkedEvent
	for rows.Next() {
		var e ParkedEvent
		var created, parked int64
		if err := rows.Scan(&e.ID, &e.Key, &e.Topic, &e.Attempts, &e.Error, &created, &parked); err != nil {
			return nil, fmt.Errorf("outbox: read a parked event: %w", err)
		}
		e.Time, e.ParkedAt = fromMicros(created), fromMicros(parked)
		all = append(all, e)
	}
	if err := rows.Err(); err != nil {
		return nil, fmt.Errorf("outbox: list parked events: %w", err)
	}
	return all, nil
}

// Requeue makes a parked event eligible for publishing and resets its attempt count. The
// event is published before any later events of its key that are still waiting. Requeue
// returns [ErrNotParked] if no parked event has this ID.
func (o *Outbox) Requeue(ctx context.Context, db sqltx.Tx, id string) error {
	return unpark(ctx, db, "requeue", o.statementsFor(db).requeue, id)
}

// Skip discards a parked event without publishing it, which unblocks the later events of
// its key. It returns [ErrNotParked] if no parked event has this ID.
func (o *Outbox) Skip(ctx context.Context, db sqltx.Tx, id string) error {
	return unpark(ctx, db, "skip", o.statementsFor(db).skip, id)
}

func unpark(ctx context.Context, db sqltx.Tx, verb, statement, id string) error {
	n, err := db.Exec(ctx, statement, id)
	if err == nil && n == 0 {
		err = ErrNotParked
	}
	if err != nil {
		return fmt.Errorf("outbox: %s event %q: %w", verb, id, err)
	}
	return nil
}

// Backlog describes the unpublished events in an outbox.
type Backlog struct {
	// Waiting and Parked are the numbers of events in each state.
	Waiting, Parked int64
	// WaitingFor and ParkedFor are the age of the oldest event in each state, or zero if
	// there is none.
	WaitingFor, ParkedFor time.Duration
}

// Backlog counts the waiting and parked events. It reads one index entry per event.
func (o *Outbox) Backlog(ctx context.Context, db sqltx.Tx) (b Backlog, err error) {
	err = db.ReadCommitted(ctx, func(tx sqltx.Tx) (err error) {
		b, err = o.backlog(ctx, tx)
		return err
	})
	return b, err
}

func (o *Outbox) backlog(ctx context.Context, db sqltx.Tx) (Backlog, error) {
	rows, err := db.Query(ctx, o.statementsFor(db).backlog)
	if err != nil {
		return Backlog{}, fmt.Errorf("outbox: count events: %w", err)
	}
	defer rows.Close()
	var b Backlog
	for rows.Next() {
		var state, n, micros int64
		if err := rows.Scan(&state, &n, &micros); err != nil {
			return Backlog{}, fmt.Errorf("outbox: read a count: %w", err)
		}
		if n == 0 {
			continue
		}
		age := max(0, time.Duration(micros)*time.Microsecond)
		if state == stateParked {
			b.Parked, b.ParkedFor = n, age
		} else {
			b.Waiting, b.WaitingFor = n, age
		}
	}
	if err := rows.Err(); err != nil {
		return Backlog{}, fmt.Errorf("outbox: count events: %w", err)
	}
	return b, nil
}

func fromMicros(us int64) time.Time { return time.UnixMicro(us).UTC() }
