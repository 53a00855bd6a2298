package inbox

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/bulk"
	"github.com/warifu/warifu/sdk/go/internal/tables"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// insertTries limits how often a transaction tries to insert a record before it returns errRecordDeleted.
const insertTries = 3

// entry is one event of a call. A call for a single event is a batch of one.
type entry struct {
	index   int // in the caller's list
	event   *warifu.Event
	key     []byte
	digests string

	ran bool // the handler has had it
	// done is the handler's completion in this transaction. A rejection that has rolled back an earlier one replaces it.
	done      warifu.Completion
	rejection *warifu.Completion
	out       warifu.BatchResult
	final     bool // the event has failed, or its transaction has committed
}

func (in *Inbox) newEntry(index int, e *warifu.Event) entry {
	if err := checkEvent(e); err != nil {
		return entry{index: index, event: e, final: true, out: warifu.BatchResult{Err: err}}
	}
	return entry{index: index, event: e, key: tables.InboxKey(in.tenant, e.Consumer, e.ID), digests: encodeDigests(e.Digests)}
}

func (e *entry) fail(err error) { e.final, e.out = true, warifu.BatchResult{Err: err} }

func (e *entry) rejected() bool { return e.rejection != nil }

// entriesHandler is the user's handler. The reports correspond to the entries.
type entriesHandler func(ctx context.Context, entries []*entry, reports []bulk.Report[warifu.Completion]) error

// singleHandler serves a call with one entry.
func singleHandler(handler Handler) entriesHandler {
	return func(ctx context.Context, _ []*entry, reports []bulk.Report[warifu.Completion]) error {
		done, err := handler(ctx)
		if err == nil {
			reports[0].Set(done, nil)
		}
		return err
	}
}

// applyCall is the inbox's work in one transaction.
type applyCall struct {
	in         *Inbox
	tx         sqltx.Tx
	statements *statements
	entries    []*entry // in the caller's order
	undo       undoMethod

	inserted []*entry  // the first copy of each new event, in the caller's order
	began    time.Time // the timestamp of their records
	// presumed is the outcome with which they were inserted. If there is one, a cursor forbids the commit.
	presumed warifu.Outcome
	effect   savepoint // the savepoint around the handler, while it exists
	ran      bool
	// culprits have failed or been rejected, and have ended the transaction. The next one can do without them.
	culprits []*entry
	// synchronous is set once the database has reported a synchronous standby.
	synchronous bool
}

// apply records the new events, runs the handler for them, and sets each entry's result. After an
// error or a panic, it prevents their writes from being committed.
func (a *applyCall) apply(ctx context.Context, handler entriesHandler) (err error) {
	if err := a.tx.Check(ctx); err != nil {
		return err
	}
	a.statements = a.in.statements[a.tx.Dialect()]
	g, err := a.newCommitGuard(ctx)
	if err != nil {
		return err
	}
	finished := false
	defer func() {
		if finished || err == errRollBack { //nolint:errorlint // a handler could pass on a wrapped one
			return
		}
		if a.ran {
			if ended := a.markInDoubtIfTxEnded(ctx, err); ended != nil {
				err = a.blame(a.inserted, ended)
				return
			}
		}
		err = errors.Join(err, g.undo(ctx, a.effect))
	}()
	records, err := a.insertOrGet(ctx)
	if err != nil {
		return err
	}
	if err := a.screen(records); err != nil {
		return err
	}
	if err := a.runHandler(ctx, handler); err != nil {
		return err
	}
	if err := a.complete(ctx); err != nil {
		return err
	}
	a.replayCopies(records)
	if err := g.release(ctx); err != nil {
		return err
	}
	finished = true
	return nil
}

// blame fails the entries, and returns err.
func (a *applyCall) blame(entries []*entry, err error) error {
	a.culprits = entries
	for _, e := range entries {
		e.fail(err)
	}
	return err
}

// insertOrGet returns a record for each key, and sets a.inserted.
func (a *applyCall) insertOrGet(ctx context.Context) (map[string]*record, error) {
	records, storage := make(map[string]*record, len(a.entries)), make([]record, len(a.entries))
	missing := make([]*entry, 0, len(a.entries))
	for i, e := range a.entries {
		if records[string(e.key)] == nil {
			storage[i].first = e
			records[string(e.key)], missing = &storage[i], append(missing, e)
		}
	}
	found := func(e *entry) bool { return records[string(e.key)].origin != absent }
	for try := 0; len(missing) > 0; try++ {
		if try == insertTries {
			return nil, errRecordDeleted
		}
		if err := a.insert(ctx, missing, len(a.entries) > 1, func(key []byte) { records[string(key)].origin = insertedNow }); err != nil {
			return nil, fmt.Errorf("insert the record: %w", err)
		}
		if missing = slices.DeleteFunc(missing, found); len(missing) == 0 {
			break
		}
		if err := a.get(ctx, missing, records); err != nil {
			return nil, fmt.Errorf("read the record: %w", err)
		}
		missing = slices.DeleteFunc(missing, found)
	}
	for i := range storage {
		if storage[i].origin == insertedNow {
			a.inserted = append(a.inserted, storage[i].first)
		}
	}
	return records, nil
}

// screen decides what needs no handler. It returns an error if the transaction must start again without some events.
func (a *applyCall) screen(records map[string]*record) error {
	now := clocks{a.began, time.Now()}
	for _, e := range a.entries {
		var err error
		switch r := records[string(e.key)]; {
		case r.origin == existing:
			// A corrupt record must hold back the later events of its key.
			if e.out = r.replay(e.event.Digests); len(a.inserted) > 0 && mustRedeliver(&e.out) {
				err = e.out.Err
			}
		case r.first == e:
			err = now.checkTime(e.event.Time, a.in.cfg.Retention+sweepGrace)
		}
		if err != nil {
			e.fail(err)
			a.culprits = append(a.culprits, e)
		}
	}
	if len(a.culprits) > 0 {
		return a.culprits[0].out.Err
	}
	return nil
}

// replayCopies decides the later copies of the events that this transaction has completed.
func (a *applyCall) replayCopies(records map[string]*record) {
	for _, e := range a.entries {
		if r := records[string(e.key)]; r.origin == insertedNow && r.first != e {
			r.digests, r.stored = r.first.digests, r.first.out.Stored
			e.out = r.replay(e.event.Digests)
		}
	}
}
